package httpapi

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"

	"github.com/danielgtaylor/huma/v2"

	"github.com/holdfast-go/holdfast/internal/wire"
)

// jsonFormat refuses text that is not Unicode. Package json would put the same character in the place of each bad one,
// so that different names and keys would become one.
var jsonFormat = huma.Format{
	Marshal: huma.DefaultJSONFormat.Marshal,
	Unmarshal: func(data []byte, v any) error {
		var isResult, isSet bool
		switch v.(type) {
		case *finishRequest:
			isResult = true // it is stored as it is, and its work must not be repeated
		case *wire.AcquireManyRequest, *wire.ReleaseManyRequest:
			isSet = true // no schema has checked it; see withLargeBody
		}
		return jsonv2.Unmarshal(data, v, json.DefaultOptionsV1(),
			jsontext.AllowInvalidUTF8(isResult), jsonv2.RejectUnknownMembers(isSet))
	},
}
