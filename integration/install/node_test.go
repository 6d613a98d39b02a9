//go:build install && linux

package install_test

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// An npmRegistry keeps one version of each package, and knows no others. The protocol is described at
// https://github.com/npm/registry/blob/main/docs/REGISTRY-API.md.
type npmRegistry struct {
	mu        sync.Mutex
	documents map[string]npmDocument // by package name
	tarballs  map[string][]byte      // by file name
	uploads   []string               // package names, in order
	refused   string                 // a package whose upload fails
	hidden    map[string]time.Time   // until when a document or a tarball is withheld, by the end of its path
}

// The registry withholds this package after its upload, as npm does during its scan. The tarball appears after the
// document, as it can behind a CDN.
const (
	scannedPackage = "@holdfast-go/cli-darwin-arm64"
	documentDelay  = 5 * time.Second
	tarballDelay   = 15 * time.Second
)

type npmDocument struct {
	Name     string                    `json:"name"`
	Tags     map[string]string         `json:"dist-tags"`
	Versions map[string]map[string]any `json:"versions"`
}

func (r *npmRegistry) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	name := strings.TrimPrefix(request.URL.Path, "/")
	document, exists := r.documents[name]
	tarball, isTarball := r.tarballs[path.Base(name)]
	switch {
	case request.Method == http.MethodPut && (exists || name == r.refused):
		http.Error(w, "refused", http.StatusForbidden)
	case request.Method == http.MethodPut:
		r.accept(w, request)
	case time.Now().Before(r.hidden[path.Base(name)]):
		http.NotFound(w, request)
	case exists:
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(document)
	case isTarball:
		w.Write(tarball)
	default:
		http.NotFound(w, request)
	}
}

func (r *npmRegistry) accept(w http.ResponseWriter, request *http.Request) {
	var upload struct {
		npmDocument
		Attachments map[string]struct{ Data []byte } `json:"_attachments"`
	}
	if err := json.NewDecoder(request.Body).Decode(&upload); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	for name, until := range r.hidden {
		// npm would accept the client. Refusing it makes the test fail.
		if upload.Name == "holdfast-client" && time.Now().Before(until) {
			http.Error(w, `{"error": "users cannot get `+name+` yet"}`, http.StatusForbidden)
			return
		}
	}
	r.documents[upload.Name] = upload.npmDocument
	for name, attachment := range upload.Attachments {
		r.tarballs[path.Base(name)] = attachment.Data
		if upload.Name == scannedPackage {
			r.hidden[path.Base(upload.Name)] = time.Now().Add(documentDelay)
			r.hidden[path.Base(name)] = time.Now().Add(tarballDelay)
		}
	}
	r.uploads = append(r.uploads, upload.Name)
	w.Write([]byte("{}"))
}

func (r *npmRegistry) refuse(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refused = name
}

// state returns the names of the packages in the order of their uploads, and their documents.
func (r *npmRegistry) state() ([]string, map[string]npmDocument) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.uploads), maps.Clone(r.documents)
}

// publishToNPM uploads the release to a new registry, which becomes the user's only one.
func publishToNPM(t *testing.T, u *user) {
	registry := &npmRegistry{
		documents: map[string]npmDocument{},
		tarballs:  map[string][]byte{},
		hidden:    map[string]time.Time{},
	}
	server := httptest.NewServer(registry)
	t.Cleanup(server.Close)
	u.write(t, ".npmrc", "registry="+server.URL+"\n"+strings.TrimPrefix(server.URL, "http:")+"/:_authToken=secret\n"+
		"audit=false\nupdate-notifier=false\n")

	u.expectFailure(t, `mkdir partial && cp "$DIST"/holdfast-client-*.tgz partial && "$PUBLISH" npm partial `+server.URL,
		"which is missing")
	publish := `"$PUBLISH" npm "$DIST" ` + server.URL
	registry.refuse(scannedPackage)
	u.expectFailure(t, publish, "403")
	if uploads, _ := registry.state(); slices.Contains(uploads, "holdfast-client") {
		t.Fatalf("uploads = %q, although a package that the client needs was refused", uploads)
	}
	registry.refuse("")
	u.run(t, publish) // which must skip what the first attempt uploaded

	uploads, documents := registry.state()
	if len(uploads) != 6 || uploads[5] != "holdfast-client" {
		t.Fatalf("uploads = %q, want holdfast for five platforms, and then the client", uploads)
	}
	pins, _ := documents["holdfast-client"].Versions[version]["optionalDependencies"].(map[string]any)
	for _, name := range uploads[:5] {
		if pins[name] != version {
			t.Errorf("the client requires version %v of %s, want %s", pins[name], name, version)
		}
	}
	for name, document := range documents {
		repository, _ := document.Versions[version]["repository"].(map[string]any)
		if repository["url"] != "git+https://github.com/holdfast-go/holdfast.git" {
			t.Errorf("%s has the repository %v, which npm's provenance would not match", name, repository)
		}
	}
}

const nodeApplication = `const { Client } = require("holdfast-client");

const locks = new Client(process.env.STORE_URL, { timeoutMs: 60_000 });
locks.withLock("node", (signal, lease) => console.log("token " + lease.token));
`

func TestNode(t *testing.T) {
	u := newUser(t)
	u.write(t, "app.js", nodeApplication)
	u.run(t, "npm install --no-audit --prefix tools esbuild@0.28.2 pnpm@12.31.0 webpack@5.114.6")
	publishToNPM(t, u)

	// The version is needed only for a prerelease.
	u.setenv("WANTED", "holdfast-client@"+version)
	const newProject = `cd "$(mktemp -d -p .)" && cp ../app.js . && echo '{}' >package.json` + "\n"
	for name, script := range map[string]string{
		"npm":  `npm install --ignore-scripts "$WANTED" && npx --no -- holdfast --version`,
		"pnpm": `~/tools/node_modules/.bin/pnpm add --ignore-scripts "$WANTED"`,

		"pnpm with the command": `echo 'publicHoistPattern: ["@holdfast-go/*"]' >pnpm-workspace.yaml
~/tools/node_modules/.bin/pnpm add --ignore-scripts "$WANTED" && node_modules/.bin/holdfast --version`,

		"lockfile from a Mac": `npm install --os=darwin --cpu=arm64 "$WANTED" && npm ci
node_modules/.bin/holdfast --version`,

		"bundle with the client external": `npm install "$WANTED"
~/tools/node_modules/.bin/esbuild app.js --bundle --platform=node --external:holdfast-client --outfile=out.js
mv out.js app.js`,
	} {
		t.Run(name, func(t *testing.T) { u.expectLock(t, newProject+script+"\nnode app.js") })
	}

	t.Run("without a server", func(t *testing.T) {
		u.write(t, "tour/app.mjs", atNoon(nodeTour))
		u.run(t, `cd tour && npm init -y && npm install "$WANTED"`)
		u.checkTour(t, "node tour/app.mjs", "tour/node_modules/.bin/holdfast")
		u.checkCommand(t, "tour/node_modules/.bin/holdfast")
	})

	for name, test := range map[string]struct{ script, cause string }{
		"node_modules from a Mac":       {`npm install --os=darwin --cpu=arm64 "$WANTED"`, "another platform"},
		"without optional dependencies": {`npm install --omit=optional "$WANTED"`, "without optional dependencies"},

		"not executable": {`npm install "$WANTED" && chmod -x node_modules/@holdfast-go/*/holdfast`, "chmod +x"},

		"webpack": {`npm install "$WANTED"
NODE_PATH=~/tools/node_modules node -e 'require("webpack")({ entry: "./app.js", target: "node", mode: "none" },
	(error, stats) => assert(!stats.hasErrors(), stats.toString()))'
mv dist/main.js app.js`, "bundled"},

		"bundle without node_modules": {`npm install "$WANTED"
~/tools/node_modules/.bin/esbuild app.js --bundle --platform=node --outfile=out.js
mv out.js app.js && rm -r node_modules`, "bundled"},
	} {
		t.Run(name, func(t *testing.T) {
			u.expectFailure(t, newProject+test.script+"\nnode app.js", test.cause, "holdfast on the PATH")
		})
	}
}
