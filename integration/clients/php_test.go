//go:build integration

package clients_test

import (
	"path/filepath"
	"testing"
)

var php = register(&language{name: "php", manualRenewal: true, build: buildPHPDriver})

func phpDir() string { return filepath.Join(buildDir, "clients", "php") }

func buildPHPDriver() ([]string, error) {
	if err := copyClient("php", buildDir); err != nil {
		return nil, err
	}
	// Warnings go to standard output, where they fail the test.
	argv := []string{
		"php", "-d", "display_errors=1", "-d", "error_reporting=-1",
		"testdata/php/driver.php", filepath.Join(phpDir(), "vendor", "autoload.php"),
	}
	return argv, run(phpDir(), "composer", "--no-interaction", "dump-autoload")
}

// TestPHP runs the PHPUnit tests, which include the Symfony store.
func TestPHP(t *testing.T) {
	t.Parallel()
	_, err := php.build()
	must(t, err)
	must(t, run(phpDir(), "env", "HOLDFAST_TEST_URL="+servers.first.url(), "HOLDFAST_TEST_STUB_URL="+startStub(t),
		"phpunit", "--bootstrap", "tests/bootstrap.php", "tests"))
}

func TestPHPQuickStart(t *testing.T) {
	// The client has no dependencies, so Composer needs no registry.
	t.Setenv("COMPOSER_HOME", t.TempDir())
	must(t, run(t.TempDir(), "composer", "--no-interaction", "config", "--global", "repositories.packagist", "false"))
	loadReadme(t, "php").followQuickStart(t)
}

func TestPHPFormat(t *testing.T) {
	t.Parallel()
	must(t, run(checkout, "phpcs", "--standard=PSR12",
		"clients/php/src", "clients/php/tests", "integration/clients/testdata/php"))
}
