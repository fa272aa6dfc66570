"""Django: the migrations of a new project, and the polls of its tutorial."""

import os
import sys
from urllib.parse import urlsplit

import django
from django.conf import settings
from django.core.management import call_command
from django.utils import timezone

url = urlsplit(os.environ["DATABASE_URL"])
settings.configure(
    DATABASES={"default": {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": url.hostname, "PORT": url.port, "USER": url.username, "PASSWORD": url.password, "NAME": url.path[1:],
    }},
    INSTALLED_APPS=["polls"] + ["django.contrib." + app for app in ("admin", "auth", "contenttypes", "sessions")],
    DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
    SECRET_KEY="test",
    TIME_ZONE="UTC",  # as in a new project; in the default zone, the new year begins six hours later
    USE_TZ=True,
)
django.setup()

from django.contrib.auth import authenticate
from django.contrib.auth.models import User
from django.db import connection
from django.db.migrations.executor import MigrationExecutor
from django.db.models import F, Sum
from polls.models import Question


def migrate():
    executor = MigrationExecutor(connection)
    pending = executor.migration_plan(executor.loader.graph.leaf_nodes())
    call_command("migrate", verbosity=0)
    print("applied", *sorted({migration.app_label for migration, _ in pending}))


def tutorial():
    User.objects.create_superuser("admin", password="secret")
    print(authenticate(username="admin", password="secret"))
    question = Question.objects.create(question_text="What's up?", pub_date=timezone.now())
    for text in "Not much", "The sky", "Just hacking again":
        question.choice_set.create(choice_text=text)
    question.choice_set.filter(choice_text__icontains="SKY").update(votes=F("votes") + 1)
    question.choice_set.filter(choice_text__startswith="Just hacking").delete()
    recent = Question.objects.filter(pub_date__year=question.pub_date.year).annotate(votes=Sum("choice__votes"))
    print(*recent.values_list("question_text", "votes"))


{"migrate": migrate, "tutorial": tutorial}[sys.argv[1]]()
