package console

import (
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"html/template"
	"io/fs"
	"net/http"
	"sync"
)

//go:embed *.html zh.txt assets
var files embed.FS

var templates = sync.OnceValue(func() *template.Template {
	return template.Must(template.ParseFS(files, "*.html"))
})

// assetVersion returns a hash of the assets. It is part of their URLs, so browsers can cache them indefinitely.
var assetVersion = sync.OnceValue(func() string {
	sum := sha256.New()
	paths, _ := fs.Glob(files, "assets/*")
	for _, path := range paths {
		content, _ := files.ReadFile(path)
		sum.Write(content)
	}
	return hex.EncodeToString(sum.Sum(nil)[:6])
})

// serveAsset serves a script, style sheet or icon. Assets are public because the sign-in page needs them.
func (c *console) serveAsset(w http.ResponseWriter, req *http.Request) {
	if c.newRequest(w, req).query.Get("v") == assetVersion() {
		w.Header().Set("Cache-Control", "max-age=31536000, immutable")
	}
	http.ServeFileFS(w, req, files, "assets/"+req.PathValue("file"))
}
