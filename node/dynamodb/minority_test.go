package dynamodb

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
)

// Two of five nodes have a majority of the replicas of some items, so their batches succeed in part.
func TestPartialBatchInMinorityClosesConnection(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startCluster(t, 5, "")
		table := c.createTable("split")
		var keys, deletes []string
		for i := range maxBatchWrites {
			key := fmt.Sprintf(`{"k":{"S":"%d"}}`, i)
			keys, deletes = append(keys, key), append(deletes, `{"DeleteRequest":{"Key":`+key+`}}`)
		}
		owners, others := c.cluster.Owners("split", []byte("0"))
		for _, inside := range owners[:2] {
			for _, outside := range append(others, owners[2]) {
				c.cluster.CutLinkBothWays(inside, outside)
			}
		}
		c = c.onNode(owners[0])
		c.cluster.Eventually("the health check fails", func() bool {
			reply := must(c.cluster.HTTPClient().Get("http://" + c.cluster.Node(c.node).Addrs().API + "/?connected"))
			defer reply.Body.Close()
			return reply.StatusCode == http.StatusServiceUnavailable
		})

		if c.do("GetItem", `%s,"Key":%s`, table, keys[0]).wantOK().closes {
			t.Error("a successful read closed the connection")
		}
		for field, r := range map[string]response{
			"UnprocessedKeys":  c.do("BatchGetItem", `"RequestItems":{"split":{"Keys":[%s]}}`, strings.Join(keys, ",")),
			"UnprocessedItems": c.do("BatchWriteItem", `"RequestItems":{"split":[%s]}`, strings.Join(deletes, ",")),
		} {
			if r.wantOK().field(field+".split") == "" || !r.closes {
				t.Errorf("want %s and a closed connection; closed: %t, body: %.200s", field, r.closes, r.body)
			}
		}
	})
}
