package httpapi

import (
	"errors"
	"regexp"
	"unicode/utf8"

	"github.com/danielgtaylor/huma/v2"
)

// jsonFormat refuses text that is not Unicode. Package json would put the same character in the place of each bad one,
// so that different names and keys would become one.
var jsonFormat = huma.Format{
	Marshal: huma.DefaultJSONFormat.Marshal,
	Unmarshal: func(data []byte, v any) error {
		_, isResult := v.(*finishRequest) // it is stored as it is, and its work must not be repeated
		if !isResult && (!utf8.Valid(data) || hasUnpairedSurrogate(data)) {
			return errors.New("must be encoded in UTF-8, without unpaired surrogates")
		}
		return huma.DefaultJSONFormat.Unmarshal(data, v)
	},
}

// escape matches a surrogate pair, an unpaired surrogate as its group, or an escaped backslash.
var escape = regexp.MustCompile(`\\(?:u[dD][89abAB]..\\u[dD][c-fC-F]|(u[dD][89a-fA-F])|\\)`)

func hasUnpairedSurrogate(data []byte) bool {
	for _, match := range escape.FindAllSubmatch(data, -1) {
		if match[1] != nil {
			return true
		}
	}
	return false
}
