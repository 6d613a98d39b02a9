package docs_test

import (
	"regexp"
	"strings"
	"testing"
)

// The group of each pattern is an option's name.
var (
	javaOptionPattern     = regexp.MustCompile(`public (?:static )?\w+Options (\w+)\(`)
	javaBuilderPattern    = regexp.MustCompile(`public Builder (\w+)\(`)
	javaAttributePattern  = regexp.MustCompile(`(?m)^  \S+ (\w+)\(\)`)
	springPropertyPattern = regexp.MustCompile(`(?m)^    \S+ (\w+)[,)]`)
)

func TestJavaOptionsAreDocumented(t *testing.T) {
	const page, dir = "clients/java/reference.md", "clients/java/src/main/java/io/github/holdfastgo/"
	wantOptionTable(t, page, submatches(javaBuilderPattern, readFile(t, dir+"HoldfastClient.java")))
	for _, file := range []string{"LockOptions.java", "JobOptions.java", "OnceOptions.java"} {
		source := strings.ReplaceAll(readFile(t, dir+file), "defaults()", "") // which sets no option
		wantOptionTable(t, page, submatches(javaOptionPattern, source))
	}
}

func TestSpringOptionsAreDocumented(t *testing.T) {
	const page = "clients/spring-boot-starter/reference.md"
	const dir = "clients/spring-boot-starter/src/main/java/io/github/holdfastgo/spring/"
	for _, file := range []string{"Locked.java", "ScheduledJob.java", "Idempotent.java"} {
		wantOptionTable(t, page, submatches(javaAttributePattern, readFile(t, dir+file)))
	}

	capital := regexp.MustCompile(`[A-Z]`)
	var properties []string
	for _, field := range submatches(springPropertyPattern, readFile(t, dir+"HoldfastProperties.java")) {
		kebabCase := strings.ToLower(capital.ReplaceAllString(field, "-$0"))
		properties = append(properties, "holdfast."+kebabCase)
	}
	wantOptionTable(t, page, properties)
}
