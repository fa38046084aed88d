package httpapi

import (
	"fmt"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

func TestLastWriteOfBatchWins(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Options{Nodes: 1, API: New, Configure: func(_ int, c *config.Config) {
			c.RequestTimeout = maxTimeout
		}})
		c := newCaller(t, cluster, nil)
		var items []string
		for i := range maxBatchItems {
			items = append(items, fmt.Sprintf(`{"partition_key":"k","value":"%d"}`, i))
		}
		for _, policy := range []string{"lww", "linearizable", "merge", "counter"} {
			c.do("PUT "+policy, fmt.Sprintf(`{"conflict":%q}`, policy)).want(201)
			c.do("POST "+policy+"/batch/put", `{"items":[`+strings.Join(items, ",")+`]}`).want(200, "failed=0")
			c.do("POST "+policy+"/batch/get", `{"items":[{"partition_key":"k"}]}`).
				want(200, "results.0.item.versions.0.value=999")
		}
	})
}
