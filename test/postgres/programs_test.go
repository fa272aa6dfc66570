package postgres

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A program uses a library for PostgreSQL with its default settings. It is in the directory programs,
// finds its database in DATABASE_URL, and takes the argument migrate or tutorial.
type program struct {
	name    string
	sample  bool // it runs in the normal tier too
	command func(t *testing.T) []string

	migrated, again string // the output of the first and the second migration
	tutorial        string // the tutorial's output
	query, stored   string // a query for the tutorial's rows, and its answer
}

var programs = []program{{
	name: "Django", sample: true, command: django,
	migrated: "applied admin auth contenttypes polls sessions\n", again: "applied\n",
	tutorial: "admin\n(\"What's up?\", 1)\n",
	query:    "SELECT choice_text, votes FROM polls_choice ORDER BY id", stored: "Not much | 0\nThe sky | 1",
}, {
	name: "ActiveRecord", command: activeRecord,
	migrated: "applied 2\narticles comments\n", again: "applied 0\narticles comments\n",
	tutorial: "[[\"Hello Rails\", 2]]\nnot unique\n",
	query:    "SELECT title, tags, (SELECT count(*) FROM comments) FROM articles", stored: "Hello Rails | {ruby,rails} | 2",
}, {
	name: "Alembic", command: python("alembic/main.py", "alembic"),
	migrated: "differences 1 0\n", again: "differences 0 0\n",
	tutorial: "differences 1 0\nsandy spongebob\n",
	query:    "SELECT name, version_num FROM account, alembic_version ORDER BY id", stored: "spongebob | 2\nsandy | 2",
}, {
	name: "GORM", sample: true, command: built("gorm"),
	migrated: "found 0\n", again: "found 2\n",
	tutorial: "D42 200 2\n",
	query:    "SELECT code, price, deleted_at IS NULL FROM products ORDER BY id", stored: "D42 | 200 | t\nF42 | 1 | f",
}, {
	name: "goose", command: built("goose"),
	migrated: "applied 2\n", again: "applied 0\n",
	tutorial: "version 1\napplied 1\n",
	query:    "SELECT id, slug FROM post ORDER BY id", stored: "1 | hello-world\n2 | bye",
}, {
	name: "Kysely", command: node("kysely"),
	migrated: "applied 1\n", again: "applied 0\n",
	tutorial: `[{"first_name":"Jennifer","metadata":{"plan":"premium"},"pets":[{"name":"Catto"}]}]` + "\n",
	query:    "SELECT name, owner_id FROM pet", stored: "Catto | 1",
}, {
	name: "TypeORM", command: node("typeorm"),
	migrated: "applied 8\n", again: "applied 0\n",
	tutorial: "1 Control flow published Programming,TypeScript\n",
	query:    "SELECT title, state, (SELECT count(*) FROM post_categories_category) FROM post", stored: "Control flow | published | 2",
}, {
	name: "pg-boss", sample: true, command: node("pg-boss"),
	migrated: "queues 0\n", again: "queues 1\n",
	tutorial: "jobs 20, distinct 20\n",
	query:    "SELECT state, count(*) FROM pgboss.job WHERE name = 'mail' GROUP BY 1", stored: "completed | 20",
}}

// testPrograms runs each program's migration twice, and then its tutorial. The second migration
// goes through another node, and must change nothing.
func (s *site) testPrograms(t *testing.T) {
	for _, p := range programs {
		t.Run(p.name, func(t *testing.T) {
			if !p.sample {
				testenv.ShardOnly(t)
			}
			command, d := p.command(t), s.newDatabase(t, "")
			run := func(url, step string) string { return runProgram(t, command, url, step) }
			require.Equal(t, p.migrated, run(d.first, "migrate"))
			schema := dump(t, d.first, "--schema-only")
			require.Equal(t, p.again, run(d.second, "migrate"))
			require.Equal(t, schema, dump(t, d.first, "--schema-only"))
			require.Equal(t, p.tutorial, run(d.first, "tutorial"))
			require.Equal(t, p.stored, answer(t, postgres.Connect(t, d.second), p.query))
		})
	}
}

func runProgram(t *testing.T, command []string, url string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(testenv.Context(t), command[0], slices.Concat(command[1:], args)...)
	cmd.Env = append(os.Environ(), "DATABASE_URL="+url, "PYTHONDONTWRITEBYTECODE=1")
	return postgres.Output(t, cmd)
}

// testRailsSchema loads the schema.rb of one database into a new one, as Rails does before its tests.
func (s *site) testRailsSchema(t *testing.T) {
	testenv.ShardOnly(t)
	rails, development := activeRecord(t), s.newDatabase(t, "")
	runProgram(t, rails, development.first, "migrate")
	reload := func() (schema string, test database) {
		schema, test = runProgram(t, rails, development.first, "dump_schema"), s.newDatabase(t, "")
		file := filepath.Join(t.TempDir(), "schema.rb")
		require.NoError(t, os.WriteFile(file, []byte(schema), 0o600))
		runProgram(t, rails, test.first, "load_schema", file)
		require.Equal(t, schema, runProgram(t, rails, test.first, "dump_schema"))
		return schema, test
	}
	schema, _ := reload()
	require.Contains(t, schema, `create_table "articles"`)
	require.NotContains(t, schema, "create_schema")

	postgres.Exec(t, postgres.Connect(t, development.first), "CALL ledgerd_install()")
	schema, test := reload()
	require.Contains(t, schema, `create_schema "chain"`)
	postgres.Exec(t, postgres.Connect(t, test.first), "CALL ledgerd_install()", "TABLE chain.blocks")
}

// django is Debian's version with psycopg2, and in the shard a current one with psycopg 3.
func django(t *testing.T) []string {
	if testenv.Long() {
		return []string{needMade(t, process.Bin(t, "postgres/python/bin/python")), "programs/django/main.py"}
	}
	return python("django/main.py", "django")(t)
}

func python(script, module string) func(*testing.T) []string {
	return func(t *testing.T) []string {
		return []string{testenv.Python(t, module, "psycopg2"), filepath.Join("programs", script)}
	}
}

func activeRecord(t *testing.T) []string {
	ruby := testenv.Need(t, "/usr/bin/ruby") // the system's Ruby has Debian's packages
	if exec.CommandContext(t.Context(), ruby, "-r", "pg", "-e", "").Run() != nil {
		testenv.Missing(t, "the Ruby library pg")
	}
	return []string{ruby, "-I", needMade(t, process.Bin(t, "postgres/rails")), filepath.Join("programs", "activerecord.rb")}
}

func node(name string) func(*testing.T) []string {
	return func(t *testing.T) []string {
		needMade(t, filepath.Join("programs", "node_modules", name))
		return []string{testenv.Need(t, "node"), filepath.Join("programs", name+".mjs")}
	}
}

func built(name string) func(*testing.T) []string {
	return func(t *testing.T) []string {
		return []string{needMade(t, process.Bin(t, filepath.Join("postgres", name)))}
	}
}

func needMade(t *testing.T, path string) string {
	if _, err := os.Stat(path); err != nil {
		testenv.Missing(t, "%s; `LEDGERD_SCALE=shard make postgres-programs` makes it", path)
	}
	return path
}
