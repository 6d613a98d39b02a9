//go:build install && linux

package install_test

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// copyRepository commits the checkout's files to a repository without tags, which the user's Git takes for GitHub's.
const copyRepository = `set -o pipefail
mkdir "$1/origin"
git -c safe.directory="$PWD" ls-files -z --cached --others --exclude-standard |
	tar --create --null --files-from=- --ignore-failed-read | tar --extract --directory="$1/origin"
cd "$1/origin"
git init --quiet --initial-branch=main
git add --all
git -c user.name=test -c user.email=test@example.com commit --quiet --message=test
git config --file ../.gitconfig url."file://$1/origin".insteadOf https://github.com/holdfast-go/holdfast
chown -R "$2:$2" . ../.gitconfig`

// installCommand returns the command in the README's row for a language.
func installCommand(t *testing.T, row string) string {
	t.Helper()
	pattern := regexp.MustCompile("(?m)^\\| " + row + "[^|]*\\| `([^`]+)`")
	match := pattern.FindStringSubmatch(readFile(t, checkout, "README.md"))
	if match == nil {
		t.Fatalf("the README has no command for %s", row)
	}
	return match[1]
}

const goApplication = `package main

import (
	"context"
	"fmt"
	"os"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/anystore"
)

func main() {
	locks, err := anystore.Open(context.Background(), os.Getenv("STORE_URL"), nil)
	if err != nil {
		panic(err)
	}
	defer locks.Close()
	err = locks.Do(context.Background(), "go", func(ctx context.Context) error {
		fmt.Println("token", holdfast.FromContext(ctx).Token())
		return nil
	})
	if err != nil {
		panic(err)
	}
}
`

// The user has Go on the PATH only while installing.
func TestFromGit(t *testing.T) {
	u := newUser(t)
	cmd := exec.Command("bash", "-ec", copyRepository, "copy", u.home, "65534")
	cmd.Dir = checkout
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	goProgram, err := exec.LookPath("go")
	must(t, err)
	u.setenv("GOPRIVATE", "github.com/holdfast-go")
	u.setenv("GOFLAGS", "-modcacherw -trimpath") // so that each clone finds its packages in the build cache
	u.setenv("MAVEN_OPTS", "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Duser.home="+u.home)
	install := func(t *testing.T, dir, script string) {
		t.Helper()
		u.run(t, "mkdir -p "+dir+" && cd "+dir+"\nPATH=$PATH:"+filepath.Dir(goProgram)+"\n"+script)
	}

	t.Run("Go", func(t *testing.T) {
		u.write(t, "service/main.go", goApplication)
		install(t, "service", "go mod init shop\n"+installCommand(t, "Go")+"\ngo build")
		u.expectLock(t, "service/shop")
	})
	t.Run("programs", func(t *testing.T) {
		install(t, "programs", installCommand(t, "The CLI")+"\n"+installCommand(t, "The daemon"))
		u.expectLock(t, `go/bin/holdfastd --version
go/bin/holdfast --store "$STORE_URL" run cli -- sh -c 'echo token $HOLDFAST_FENCING_TOKEN'`)
	})
	t.Run("Python", func(t *testing.T) {
		u.write(t, "python/app.py", pythonApplication)
		install(t, "python", "python3 -m venv venv\nvenv/bin/"+installCommand(t, "Python"))
		u.expectLock(t, "python/venv/bin/python python/app.py")
		u.write(t, "python/tour.py", atNoon(pythonTour))
		u.checkTour(t, "python/venv/bin/python python/tour.py", "python/venv/bin/holdfast")
		u.checkCommand(t, "python/venv/bin/holdfast")

		install(t, "python", "venv/bin/"+strings.Replace(installCommand(t, "Python"), "install", "wheel", 1))
		u.expectLock(t, `cd python && venv/bin/pip install --no-index --target server ./*.whl
PYTHONPATH=server python3 app.py`)
	})
	t.Run("Node.js", func(t *testing.T) {
		// npm does not leave a URL of GitHub to Git, so this names the local repository.
		url := "git+file://" + u.home + "/origin"
		command := strings.Replace(installCommand(t, "Node.js"), "git+https://github.com/holdfast-go/holdfast", url, 1)
		u.write(t, "node/app.js", nodeApplication)
		install(t, "node", "npm init -y\n"+command)
		u.expectLock(t, "node node/app.js")
		u.write(t, "node/tour.mjs", atNoon(nodeTour))
		u.checkTour(t, "node node/tour.mjs", "node/node_modules/.bin/holdfast")
		u.checkCommand(t, "node/node_modules/.bin/holdfast")

		u.write(t, "node/app.mjs", strings.Replace(nodeApplication,
			`const { Client } = require("holdfast-client")`, `import { Client } from "holdfast-client"`, 1))
		u.expectLock(t, `npm install --no-audit --prefix tools esbuild@0.28.2 && cd node
~/tools/node_modules/.bin/esbuild app.mjs --bundle --platform=node --format=esm --outfile=out/app.mjs
node out/app.mjs`)

		u.write(t, "packed/app.js", nodeApplication)
		install(t, "packed", `npm init -y && npm install ./"$(npm pack --silent `+url+`)"`)
		u.expectLock(t, "cd packed && npm ci && node_modules/.bin/holdfast --version && node app.js")

		// A package from another platform must not hide the program on the PATH.
		u.expectLock(t, `cp -r packed foreign && cd foreign/node_modules/holdfast-client/build/node/bin
mv linux-* darwin-arm64 && echo broken >holdfast
cd ~/foreign && PATH=$PATH:~/go/bin node app.js`)
	})
	t.Run("Java", func(t *testing.T) {
		install(t, "java", installCommand(t, "Java")+"\nrm -rf holdfast")
		u.write(t, "java/pom.xml", strings.Replace(javaProject, programDependencies, "", 1))
		u.write(t, "java/Main.java", javaApplication)
		u.expectLock(t, `cd java
mvn --batch-mode --quiet org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies
javac -cp 'target/dependency/*' -d classes Main.java
java -Dholdfast.tmpdir=extracted -cp 'target/dependency/*:classes' shop.Main`)
	})
	t.Run("packages that are built in a clone", func(t *testing.T) {
		install(t, "clone", "git clone --quiet ~/origin . && make packages-python packages-node")
		u.expectLock(t, "python3 -m pip install --no-index --target wheels clone/dist/*.whl\n"+
			"PYTHONPATH=wheels python3 python/app.py")
		u.expectLock(t, `cd packed && npm install --save-optional ~/clone/dist/holdfast-go-cli-*.tgz
rm -r node_modules/holdfast-client/build/node/bin && node app.js`)
		u.write(t, "vendored/app.js", nodeApplication)
		u.expectLock(t, `cd vendored && npm init -y && cp ~/clone/dist/*.tgz .
npm install --offline ./holdfast-client-*.tgz
npm install --offline --save-optional ./holdfast-go-cli-*.tgz
npm ci --offline && node_modules/.bin/holdfast --version && node app.js`)
	})
}
