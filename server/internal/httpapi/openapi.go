package httpapi

import (
	"encoding/json"
	"net/http"
	"path"
	"sync"

	"github.com/danielgtaylor/huma/v2"

	"github.com/holdfast-go/holdfast/internal/wire"
)

// serveDescription returns the handler for the OpenAPI description.
func serveDescription(api huma.API) http.Handler {
	describeOnce := sync.OnceValues(func() ([]byte, error) { return describe(api.OpenAPI()) })
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		description, err := describeOnce()
		if err != nil {
			reject(w, wire.ProblemOf(err))
			return
		}
		w.Header().Set("Content-Type", "application/openapi+json")
		_, _ = w.Write(description)
	})
}

// describe encodes spec with schemas that allow unknown fields in responses, so that a generated client keeps working
// when a field is added. It changes a copy, because huma validates requests against the same schemas.
func describe(spec *huma.OpenAPI) ([]byte, error) {
	encoded, err := json.Marshal(spec)
	if err != nil {
		return nil, err
	}
	var description map[string]any
	if err := json.Unmarshal(encoded, &description); err != nil {
		return nil, err
	}
	schemas := member(member(description, "components"), "schemas")
	paths := member(description, "paths")
	for endpoint := range paths {
		operations := member(paths, endpoint)
		for method := range operations {
			allowUnknownFields(member(member(operations, method), "responses"), schemas)
		}
	}
	return json.Marshal(description)
}

// allowUnknownFields opens every schema in node, and those to which it refers.
func allowUnknownFields(node, schemas map[string]any) {
	if node["additionalProperties"] == false {
		delete(node, "additionalProperties")
	}
	if ref, ok := node["$ref"].(string); ok {
		allowUnknownFields(member(schemas, path.Base(ref)), schemas)
	}
	for name := range node {
		allowUnknownFields(member(node, name), schemas)
	}
}

// member returns the named member of a JSON object, or nil if that is not an object itself.
func member(object map[string]any, name string) map[string]any {
	value, _ := object[name].(map[string]any)
	return value
}
