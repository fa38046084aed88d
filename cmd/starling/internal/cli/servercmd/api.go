package servercmd

import (
	"net/http"

	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/dynamodb"
	"github.com/starling-db/starling/node/httpapi"
)

// NewAPI returns the handler of a node's API port, which serves the DynamoDB API and the HTTP API. It
// is the value of node.Options.API.
func NewAPI(backend *node.APIBackend) http.Handler {
	return dynamodb.New(backend, httpapi.New(backend))
}
