package dynamodb

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/node"
)

// These results must not depend on the Go release's implementation of encoding/json.
func TestDecodeVerdicts(t *testing.T) {
	for _, name := range []string{"short", strings.Repeat("long", 50)} {
		decode := func(member string) error {
			r := &request{api: &api{node: new(node.APIBackend)}}
			body := `{"RequestItems":{"` + name + `":{"Keys":[{"k":{"S":"a"}}],` + member + `}}}`
			return r.decode(t.Context(), []byte(body), new(struct{ RequestItems map[string]keysAndAttributes }))
		}
		for _, member := range []string{`"consistentread":true`, `"ConsistentRead":null`} {
			if err := decode(member); err != nil {
				t.Errorf("%.5s name, %s: %v", name, member, err)
			}
		}
		for _, member := range []string{
			``, `"`, `"keys":[]`, `"ConsistentRead":"true"`, `"ProjectionExpression":"\ud800"`, "\"\xff\":1",
		} {
			if err := decode(member); !hasErrorType(err, serializationError) {
				t.Errorf("%.5s name, %s: got %v, want a serialization error", name, member, err)
			}
		}
		if err := decode(`"Consistent_Read":true`); !hasErrorType(err, validationError) {
			t.Errorf("%.5s name, unknown parameter: got %v, want a validation error", name, err)
		}
	}
}
