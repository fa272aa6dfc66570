from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True
    operations = [
        migrations.CreateModel("Question", [
            ("id", models.BigAutoField(primary_key=True)),
            ("question_text", models.CharField(max_length=200)),
            ("pub_date", models.DateTimeField()),
        ]),
        migrations.CreateModel("Choice", [
            ("id", models.BigAutoField(primary_key=True)),
            ("question", models.ForeignKey("polls.Question", on_delete=models.CASCADE)),
            ("choice_text", models.CharField(max_length=200)),
            ("votes", models.IntegerField(default=0)),
        ]),
    ]
