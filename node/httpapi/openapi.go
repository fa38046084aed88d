package httpapi

import (
	"context"
	_ "embed"
	"net/http"
	"sync"

	"go.yaml.in/yaml/v3"
)

//go:embed openapi.yaml
var openAPISource []byte

// openAPIDocument returns the parsed document, which callers must not modify.
var openAPIDocument = sync.OnceValues(func() (document jsonObject, err error) {
	err = yaml.Unmarshal(openAPISource, &document)
	return document, err
})

func (r *request) getOpenAPI(context.Context) error {
	document, err := openAPIDocument()
	if err != nil {
		return err
	}
	return r.sendJSON(http.StatusOK, document)
}
