//go:build install && linux

package install_test

import (
	"archive/zip"
	"encoding/xml"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"runtime"
	"testing"
)

const mavenGroupPath = "io/github/holdfast-go"

// startCentral starts a stand-in for Maven Central, which unpacks uploads into dir and serves them under /maven2. It
// gets all other groups from the real one. See https://central.sonatype.org/publish/publish-portal-api/.
func startCentral(t *testing.T, dir string) (address string) {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /api/v1/publisher/upload", func(w http.ResponseWriter, r *http.Request) {
		if err := acceptBundle(r, dir); err != nil {
			t.Errorf("upload: %v", err)
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		w.WriteHeader(http.StatusCreated)
		fmt.Fprint(w, "1")
	})
	mux.HandleFunc("/api/v1/publisher/status", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"deploymentId": "1", "deploymentState": "PUBLISHED", "purls": []}`)
	})
	mux.HandleFunc("/api/v1/publisher/published", func(w http.ResponseWriter, r *http.Request) {
		_, err := os.Stat(filepath.Join(dir, mavenGroupPath, r.FormValue("name"), r.FormValue("version")))
		fmt.Fprintf(w, `{"published": %t}`, err == nil)
	})
	mux.Handle("/maven2/"+mavenGroupPath+"/", http.StripPrefix("/maven2", http.FileServer(http.Dir(dir))))
	mux.Handle("/maven2/", &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "https", Host: "repo.maven.apache.org"})
	}})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.URL
}

// acceptBundle unpacks an upload into dir. It fails if a file is already there.
func acceptBundle(r *http.Request, dir string) error {
	file, header, err := r.FormFile("bundle")
	if err != nil {
		return err
	}
	defer file.Close()
	bundle, err := zip.NewReader(file, header.Size)
	if err != nil {
		return err
	}
	return os.CopyFS(dir, bundle)
}

var mavenArtifacts = []string{
	"holdfast-client", "holdfast-spring-boot-starter", "holdfast-cli-linux-amd64", "holdfast-cli-linux-arm64",
	"holdfast-cli-darwin-amd64", "holdfast-cli-darwin-arm64", "holdfast-cli-windows-amd64",
}

// publishToCentral uploads the release to a stand-in for Maven Central, which becomes the user's only repository. The
// variable CENTRAL has its URL.
func publishToCentral(t *testing.T, u *user) {
	dir := filepath.Join(u.home, "central")
	address := startCentral(t, dir)
	u.write(t, ".m2/settings.xml", "<settings><mirrors><mirror><id>loopback</id><mirrorOf>*</mirrorOf><url>"+
		address+"/maven2</url></mirror></mirrors></settings>")
	u.setenv("CENTRAL", address+"/maven2")
	u.setenv("MAVEN_OPTS", "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Duser.home="+u.home) // Java ignores HOME

	u.run(t, `trap 'gpgconf --kill all' EXIT
gpg() { command gpg --batch --pinentry-mode loopback --passphrase secret "$@"; }
gpg --quick-generate-key rehearsal@example.com rsa3072 sign
gpg --armor --export-secret-keys >key.asc`)
	publish := `MAVEN_CENTRAL_USERNAME=name MAVEN_CENTRAL_PASSWORD=secret MAVEN_GPG_KEY=$(cat key.asc) \
MAVEN_GPG_PASSPHRASE=secret "$PUBLISH" maven "$DIST" ` + address
	u.expectFailure(t, `cp -r "$DIST" partial && rm partial/holdfast-cli-windows-* && DIST=partial && `+publish,
		"is missing")
	u.run(t, publish)
	u.run(t, publish) // which must upload nothing

	// See https://central.sonatype.org/publish/requirements/.
	for _, artifact := range mavenArtifacts {
		for _, suffix := range []string{".pom", ".jar", "-sources.jar", "-javadoc.jar"} {
			u.run(t, fmt.Sprintf(`cd central/%s/%s/$VERSION && file=%[2]s-$VERSION%s
cmp $file "$DIST/$file"
gpg --no-autostart --verify $file.asc $file
test -s $file.md5
test -s $file.sha1`, mavenGroupPath, artifact, suffix))
		}
		checkPOM(t, filepath.Join(release, "dist", artifact+"-"+version+".pom"))
	}
	if others := u.run(t, `find central -type f ! -name "holdfast*-$VERSION*"`); others != "" {
		t.Errorf("the upload also has these files:\n%s", others)
	}
}

// checkPOM checks for the elements that Maven Central requires.
func checkPOM(t *testing.T, path string) {
	var pom struct {
		Name          string `xml:"name"`
		Description   string `xml:"description"`
		URL           string `xml:"url"`
		License       string `xml:"licenses>license>name"`
		LicenseURL    string `xml:"licenses>license>url"`
		Developer     string `xml:"developers>developer>name"`
		SCMConnection string `xml:"scm>connection"`
		SCMURL        string `xml:"scm>url"`
	}
	must(t, xml.Unmarshal([]byte(readFile(t, path)), &pom))
	for field, value := range reflect.ValueOf(pom).Fields() {
		if value.IsZero() {
			t.Errorf("%s lacks %s", filepath.Base(path), field.Tag.Get("xml"))
		}
	}
}

// The projects have the program for a developer's Mac beside that for the server.
const programDependencies = `
    <dependency>
      <groupId>io.github.holdfast-go</groupId>
      <artifactId>holdfast-cli-linux-` + runtime.GOARCH + `</artifactId>
      <version>${env.VERSION}</version>
    </dependency>
    <dependency>
      <groupId>io.github.holdfast-go</groupId>
      <artifactId>holdfast-cli-darwin-arm64</artifactId>
      <version>${env.VERSION}</version>
    </dependency>`

const javaProject = `<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>com.example</groupId>
  <artifactId>shop</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>io.github.holdfast-go</groupId>
      <artifactId>holdfast-client</artifactId>
      <version>${env.VERSION}</version>
    </dependency>` + programDependencies + `
  </dependencies>
</project>`

const javaApplication = `package shop;

public class Main {
  public static void main(String[] args) throws Exception {
    var locks = io.github.holdfastgo.HoldfastClient.builder().urls(System.getenv("STORE_URL")).build();
    try (var lease = locks.acquire("java")) {
      System.out.println("token " + lease.token());
    }
  }
}`

const springProject = `<project>
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>org.springframework.boot</groupId>
    <artifactId>spring-boot-starter-parent</artifactId>
    <version>4.2.1</version>
  </parent>
  <artifactId>shop</artifactId>
  <dependencies>
    <dependency>
      <groupId>io.github.holdfast-go</groupId>
      <artifactId>holdfast-spring-boot-starter</artifactId>
      <version>${env.VERSION}</version>
    </dependency>` + programDependencies + `
  </dependencies>
</project>`

// This takes Spring's plugin from Maven Central, so that the test needs no other registry.
const gradleProject = `buildscript {
  repositories.maven { url = System.getenv("CENTRAL"); allowInsecureProtocol = true }
  dependencies { classpath "org.springframework.boot:spring-boot-gradle-plugin:4.2.1" }
}
apply plugin: "java"
apply plugin: "org.springframework.boot"
repositories.maven { url = System.getenv("CENTRAL"); allowInsecureProtocol = true }
dependencies {
  def version = System.getenv("VERSION")
  implementation "io.github.holdfast-go:holdfast-spring-boot-starter:$version"
  runtimeOnly "io.github.holdfast-go:holdfast-cli-linux-` + runtime.GOARCH + `:$version"
  runtimeOnly "io.github.holdfast-go:holdfast-cli-darwin-arm64:$version"
}`

const springApplication = `package shop;

@org.springframework.boot.autoconfigure.SpringBootApplication
public class Main {
  @io.github.holdfastgo.spring.Locked("'spring'")
  public void work() {
    System.out.println("token " + io.github.holdfastgo.spring.CurrentLease.get().token());
  }

  public static void main(String[] args) {
    String setting = "--holdfast.urls=" + System.getenv("STORE_URL");
    org.springframework.boot.SpringApplication.run(Main.class, setting).getBean(Main.class).work();
  }
}`

// TestJava has no holdfast on the PATH. Each application extracts the program into a directory of its own.
func TestJava(t *testing.T) {
	u := newUser(t)
	publishToCentral(t, u)
	const java = "java -XX:TieredStopAtLevel=1 -Dholdfast.tmpdir=extracted "

	t.Run("class path", func(t *testing.T) {
		u.write(t, "plain/pom.xml", javaProject)
		u.write(t, "plain/Main.java", javaApplication)
		u.expectLock(t, `cd plain
mvn --batch-mode --quiet org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies
javac -cp 'target/dependency/*' -d classes Main.java
`+java+`-cp 'target/dependency/*:classes' shop.Main`)
	})
	t.Run("fat jar from Maven", func(t *testing.T) {
		u.write(t, "maven/pom.xml", springProject)
		u.write(t, "maven/src/main/java/shop/Main.java", springApplication)
		u.expectLock(t, `cd maven
mvn --batch-mode --quiet compile jar:jar spring-boot:repackage
`+java+`-jar target/shop-*.jar`)
	})
	t.Run("fat jar from Gradle", func(t *testing.T) {
		// The user may not be allowed into the checkout.
		must(t, exec.Command("cp", "-r", checkout+"/.tools/gradle-9.3", u.home).Run())
		u.write(t, "gradle/settings.gradle", `rootProject.name = "shop"`)
		u.write(t, "gradle/build.gradle", gradleProject)
		u.write(t, "gradle/src/main/java/shop/Main.java", springApplication)
		u.expectLock(t, `cd gradle
~/gradle-9.3/bin/gradle --gradle-user-home ~/.gradle --no-daemon --quiet bootJar
`+java+`-jar build/libs/shop.jar`)
	})
}
