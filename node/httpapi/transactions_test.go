package httpapi

import (
	"encoding/base64"
	"fmt"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/client"
)

func testTransactions(c *apiCaller) {
	const (
		write, get = "POST /v1/transactions/write", "POST /v1/transactions/get"
		status     = "GET /v1/transactions/tokens/"
		ann        = `"bucket":"ledger","partition_key":"ann"`
		bob        = `"bucket":"ledger","partition_key_base64":"/w==","sort_key":"s"`
		both       = `{"items":[{` + ann + `},{` + bob + `}]}`
	)
	transfer := func(n int) string {
		return fmt.Sprintf(`{"token":"a/b","actions":[{"op":"add",%s,"delta":%d},`+
			`{"op":"add",%s,"delta":-%[2]d,"if_at_least":%[2]d}]}`, bob, n, ann)
	}
	c.do(write, transfer(1)).want(404, "reason=UNKNOWN_BUCKET")
	c.do("PUT ledger", `{"conflict":"linearizable"}`).want(201)
	c.do("PUT ledger/items/ann", "100").want(200)
	before := c.do(get, both).want(200, "items.1.versions.#=0")
	c.do(write, transfer(101)).want(412, "metadata.action=1", "outcome=rejected")
	c.do(status+"a%2Fb", "").want(200, "committed=false")
	c.do(write, transfer(30)).want(200, "repeated=false")
	c.do(write, transfer(30)).want(200, "repeated=true")
	c.do(write, transfer(31)).want(422, "reason=IDEMPOTENCY_MISMATCH", "outcome=rejected")
	c.do(status+"a%2Fb", "").want(200, "committed=true")
	c.do(status+"YS9i?encoding=base64url", "").want(200, "committed=true")
	after := c.do(get, both).want(200, "items.0.versions.0.value=70", "items.1.versions.0.value=30",
		"items.1.bucket=ledger", "items.1.partition_key_base64=/w==")

	deleteIfUnchanged := func(read response) string {
		return fmt.Sprintf(`{"actions":[{"op":"check",%s,"if_version":%q},{"op":"delete",%s,"context":%q}]}`,
			ann, after.field("items.0.versions.0.version"), bob, read.field("items.1.context"))
	}
	c.do(write, deleteIfUnchanged(before)).want(412, "metadata.action=1")
	id := newIdempotencyKey()
	c.do(write, deleteIfUnchanged(after), id...).want(200, "repeated=false")
	c.do(write, deleteIfUnchanged(after), id...).want(200, "repeated=true")

	large := base64.StdEncoding.EncodeToString(make([]byte, 4<<20))
	tooLarge := c.do(write, `{"actions":[{"op":"put",`+ann+`,"value_base64":"`+large+`"}]}`)
	tooLarge.want(413, "detail=the transaction's keys and values are too large: 4194307 bytes (maximum 4194304)")
	c.do(write, both).want(400, "outcome=rejected")
	c.do(get, "").want(400)
	c.do("GET _transactions/items", "").want(400)
}

func TestTransactionConflictStatus(t *testing.T) {
	if p := toProblem(&client.Error{Code: codes.Aborted, Reason: "TRANSACTION_CONFLICT"}); p.Status != 409 {
		t.Errorf("status %d, want 409", p.Status)
	}
}
