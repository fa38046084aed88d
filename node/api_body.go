package node

import (
	"errors"
	"net/http"

	"github.com/starling-db/starling/internal/limit/inflight"
	"github.com/starling-db/starling/internal/transport/nodehttp"
)

// ReadBody is like nodehttp.ReadBody, but rejects a stalled upload with OVERLOADED.
func (b *APIBackend) ReadBody(w http.ResponseWriter, r *http.Request, o nodehttp.BodyOptions) ([]byte, error) {
	body, err := nodehttp.ReadBody(w, r, o)
	if errors.Is(err, inflight.ErrStalled) {
		return nil, b.node.admission.RejectOverloaded(err)
	}
	return body, err
}
