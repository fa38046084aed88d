package dynamodb

import (
	"fmt"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

func TestSizeLimitsCountItemsNotJSON(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, "")
		name := c.createTable("sizes")
		// Each item has 256 KiB, of which 4 bytes are the names and the key. Base64 adds a third.
		item := `"Item":{"k":{"S":"%02d"},"v":{"B":"` + strings.Repeat("AAAA", (256<<10-4)/3) + `"}}`
		const key = `{"k":{"S":"%02d"}}`
		list := func(format string, n int) string {
			elements := make([]string, n)
			for i := range elements {
				elements[i] = fmt.Sprintf(format, i)
			}
			return strings.Join(elements, ",")
		}
		transact := func(operation, action, params string, n int) response {
			return c.do(operation, `"TransactItems":[%s]`, list(`{"`+action+`":{`+name+","+params+"}}", n))
		}
		tooLarge := "message=" + errTransactionTooLarge.Message
		transact("TransactWriteItems", "Put", item, 17).wantError(validationError, tooLarge)
		transact("TransactWriteItems", "Put", item, 16).wantOK()
		for i := 16; i < 65; i++ {
			c.do("PutItem", name+","+item, i).wantOK()
		}
		transact("TransactGetItems", "Get", `"Key":`+key, 16).wantOK("Responses.#=16")
		transact("TransactGetItems", "Get", `"Key":`+key, 17).wantError(validationError, tooLarge)
		c.do("BatchGetItem", `"RequestItems":{"sizes":{"Keys":[%s],"ProjectionExpression":"k"}}`, list(key, 65)).
			wantOK("Responses.sizes.#=64", "UnprocessedKeys.sizes.Keys.#=1")

		var refs []client.ItemRef
		for i := range 16 {
			refs = append(refs, client.ItemRef{Bucket: "sizes", Key: client.NewKey(fmt.Sprintf("%02d", i), "")})
		}
		_, err := c.cluster.Client().Transactions().Get(t.Context(), refs)
		if !hasErrorType(err, validationError) {
			t.Errorf("a native snapshot of more than 4 MiB returned %v", err)
		}
		transact("TransactWriteItems", "Delete", `"Key":`+key, 17).wantError(validationError, tooLarge)
		transact("TransactWriteItems", "Delete", `"Key":`+key, 16).wantOK()
	})
}
