//go:build integration

package clients_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// jvmFlags reduce the CPU time of a short-lived JVM.
const jvmFlags = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData"

var java = register(&language{name: "java", build: buildJavaDriver})

// buildJavaDriver compiles the client without ShedLock, which is an optional dependency.
func buildJavaDriver() ([]string, error) {
	gson, err := testserver.Tool("gson-2.14.0.jar")
	if err != nil {
		return nil, err
	}
	classes := filepath.Join(buildDir, "java-classes")
	err = run(checkout, "env", "JAVA_TOOL_OPTIONS="+jvmFlags, "javac", "-cp", gson, "-d", classes,
		"-sourcepath", "clients/java/src/main/java", "integration/clients/testdata/java/Driver.java")
	return append(strings.Fields("java "+jvmFlags), "-cp", classes+":"+gson, "Driver"), err
}

// configureMaven keeps Maven out of the user's local repository.
func configureMaven(t *testing.T) {
	t.Helper()
	t.Setenv("MAVEN_OPTS", jvmFlags+" -Dmaven.repo.local="+filepath.Join(checkout, ".tools", "maven-repository"))
}

// TestJava runs the JUnit tests, which include ShedLock's provider suite.
func TestJava(t *testing.T) {
	configureMaven(t)
	dir := t.TempDir()
	must(t, copyClient("java", dir))
	must(t, run(dir, "env", "HOLDFAST_TEST_URL="+servers.first.url(), "HOLDFAST_TEST_STUB_URL="+startStub(t),
		"mvn", "-B", "-ntp", "-f", "clients/java", "-DfailIfNoTests", "-DargLine="+jvmFlags, "test"))
}

func TestJavaQuickStart(t *testing.T) {
	configureMaven(t)
	loadReadme(t, "java").followQuickStart(t)
}

func TestJavaFormat(t *testing.T) {
	t.Parallel()
	formatter, err := testserver.Tool("google-java-format-1.28.0-all-deps.jar")
	must(t, err)
	must(t, run(checkout, "env", "JAVA_TOOL_OPTIONS="+jvmFlags,
		"find", "clients/java/src", "integration/clients/testdata/java", "-name", "*.java",
		"-exec", "java", "-jar", formatter, "--dry-run", "--set-exit-if-changed", "{}", "+"))
}
