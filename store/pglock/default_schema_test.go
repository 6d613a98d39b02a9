//go:build integration

package pglock_test

import (
	neturl "net/url"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/pglock"
)

func TestClientAndScriptChooseTheSameSchema(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	in := func(schema, script string) string {
		return "CREATE SCHEMA IF NOT EXISTS " + schema + "; SET search_path = " + schema + ";\n" + script
	}
	locks, results := pglock.Schema(), once.PostgresSchema
	script, err := pglock.Script(s.URL())
	must(t, err)
	admin := connect(t, s.URL()+defaultPath)
	for name, tt := range map[string]struct {
		before string
		path   string
		want   string // empty if there is no safe choice
	}{
		"New":                    {"", "", "holdfast"},
		"NewWithPersonalSchema":  {"CREATE SCHEMA postgres", "", "holdfast"},
		"NewWithEmptySchema":     {"CREATE SCHEMA holdfast", "", "holdfast"},
		"NewWithPath":            {"CREATE SCHEMA other", "other,public", "other"},
		"Public":                 {in("public", locks), "", "public"},
		"Elsewhere":              {in("other", locks), "", "other"},
		"OnlyResults":            {in("public", results), "", "public"},
		"DroppedTables":          {in("public", "CREATE SEQUENCE holdfast_tokens"), "", "public"},
		"OnlyResultsInBoth":      {in("public", results) + in("holdfast", results), "", "holdfast"},
		"OwnBesideResults":       {in("public", results) + in("holdfast", locks), "", "holdfast"},
		"OwnWithPathToPublic":    {in("holdfast", locks), "public", "holdfast"},
		"OwnWithPathElsewhere":   {in("holdfast", locks) + "CREATE SCHEMA other", "other", ""},
		"OwnBeforeAnother":       {in("holdfast", locks) + in("other", locks), "", "holdfast"},
		"PublicBeforeOwn":        {in("public", locks) + in("holdfast", locks), "", "public"},
		"OwnBeforePublic":        {in("holdfast", locks) + in("public", locks), "", ""},
		"OwnBeforePublicAndPath": {in("holdfast", locks) + in("public", locks), "public", "public"},
		"AnotherBeforeOwn":       {in("other", locks) + in("holdfast", locks), "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			url := s.URL() + defaultPath
			if tt.path != "" {
				url += "&search_path=" + tt.path
			}
			for _, scriptFirst := range []bool{false, true} {
				const reset = "DROP SCHEMA IF EXISTS public, holdfast, other, postgres CASCADE; CREATE SCHEMA public;"
				_, err := admin.Exec(t.Context(), reset+tt.before)
				must(t, err)
				if tt.want == "" {
					wantRejected(t, url, "schema=NAME")
					_, err := connect(t, url).Exec(t.Context(), script)
					wantError(t, err, "schema=NAME")
					return
				}
				if scriptFirst {
					execute(t, url, script)
					awaitSQL(t, url, "to_regclass('"+tt.want+".holdfast_once') IS NOT NULL")
				}
				if got, want := openStore(t, url).Info().Location, "database postgres, schema "+tt.want; got != want {
					t.Errorf("Location = %q, want %q", got, want)
				}
			}
		})
	}
}

func TestUserWhoCannotCreateSchemaIsToldHow(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	const user = `it's "$$" %I`
	quoted := pgx.Identifier{user}.Sanitize()
	execute(t, s.URL(), "CREATE ROLE "+quoted+" LOGIN", "GRANT ALL ON SCHEMA public TO "+quoted)
	url := urlFor(neturl.User(user).String(), s.Addr())
	for _, remedy := range []string{"holdfast schema", "CREATE on the database", "schema=NAME"} {
		wantRejected(t, url, remedy)
	}
	awaitSQL(t, s.URL(), "count(*) = 0 FROM pg_class WHERE relname LIKE 'holdfast%'")

	execute(t, s.URL(), "CREATE SCHEMA holdfast AUTHORIZATION "+quoted)
	wantFullClass(t, url)

	script, err := pglock.Script(url)
	must(t, err)
	execute(t, s.URL()+defaultPath, "DROP SCHEMA holdfast CASCADE", script)
	wantFullClass(t, url)
	wantResult(t, openRunner(t, url), "key", "receipt", "receipt")
}
