//go:build integration

package clients_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

// TestIdempotencyKeyOnOlderFrameworks installs the oldest versions that the guides name.
func TestIdempotencyKeyOnOlderFrameworks(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	for _, c := range []struct{ framework, packages string }{
		{"FastAPI", "fastapi==0.108.0 starlette==0.32.0.post1"},
		{"FastAPI", "fastapi==0.115.14 starlette==0.46.2"},
		{"Django", "Django==5.2"},
		{"DjangoASGI", "Django==5.2"},
		{"DRF", "djangorestframework==3.15.1 Django==5.2"},
		{"Ninja", "django-ninja==1.4.5 Django==5.2"},
		{"Express", "express@4.16.4 multer@2.5.0"},
		{"Fastify", "fastify@4.29.1 @fastify/multipart@8.3.1"},
		{"Hono", "hono@4.6.0"},
		{"NestJS", "@nestjs/core@10.4.15 @nestjs/common@10.4.15 @nestjs/platform-express@10.4.15"},
	} {
		packages := strings.Fields(c.packages)
		t.Run(c.framework+"/"+filepath.Base(packages[0]), func(t *testing.T) {
			t.Parallel()
			var except []string
			if c.framework == "NestJS" {
				// NestJS 10 closes the connection if the stream of a StreamableFile breaks, and cannot send a Response.
				except = []string{"BrokenStream", "DisconnectBeforeFetchResponse"}
			}
			testHTTPCases(t, c.framework, func(t *testing.T, dir string) []string {
				argv := httpApps[c.framework](t, dir)
				if argv[0] == "node" {
					overrideNodePackages(t, dir, packages)
				} else {
					overridePythonPackages(t, dir, packages)
				}
				return argv
			}, except...)
		})
	}
}

func TestIdempotencyKeyOnBun(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	for _, framework := range []string{"Fetch", "Hono"} {
		t.Run(framework, func(t *testing.T) {
			t.Parallel()
			testHTTPCases(t, framework, func(t *testing.T, dir string) []string {
				argv := httpApps[framework](t, dir)
				overrideNodePackages(t, dir, []string{"hono@5.0.9", "bun@1.5.0"})
				must(t, run(dir, "node", "dist/node_modules/bun/install.js"))
				return []string{"dist/node_modules/.bin/bun", argv[1]}
			})
		})
	}
}

// overridePythonPackages installs packages into dir, which is first on the import path of a server that runs there.
func overridePythonPackages(t *testing.T, dir string, packages []string) {
	t.Helper()
	argv, err := pythonCommand("-m", "pip", "install", "--no-deps", "--no-compile", "--target=.")
	must(t, err)
	must(t, run(dir, append(argv, packages...)...))
}

// overrideNodePackages installs packages beside the compiled application, where Node.js looks first.
func overrideNodePackages(t *testing.T, dir string, packages []string) {
	t.Helper()
	argv := []string{"npm", "install", "--ignore-scripts", "--no-audit", "--prefix=dist"}
	must(t, run(dir, append(argv, packages...)...))
}
