package dynamodb

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

// startUpload sends the headers of a request with the largest body, and waits until the node asks for
// that body.
func (c apiCaller) startUpload() {
	addr := c.cluster.Node(0).Addrs().API
	r := must(http.NewRequest("POST", "https://"+addr, nil))
	r.Header.Set("X-Amz-Target", targetPrefix+"PutItem")
	c.sign(r, "")
	conn := tls.Client(must(c.cluster.Dial(c.Context(), addr)), c.transport.TLSClientConfig)
	c.Cleanup(func() { _ = conn.Close() })
	must(fmt.Fprintf(conn, "POST / HTTP/1.1\r\nHost: %s\r\n", addr))
	must(0, r.Header.Write(conn))
	must(fmt.Fprintf(conn, "Content-Length: %d\r\nExpect: 100-continue\r\n\r\n", itemOpLimits.maxBodyBytes))
	if got := must(http.ReadResponse(bufio.NewReader(conn), nil)).StatusCode; got != http.StatusContinue {
		c.Fatalf("the upload has the status %d, want 100", got)
	}
}

func TestUnsignedUploadsDoNotBlockOtherUsers(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, native := startSecureNode(t)
		newKey := func(user string) (id, secret string) {
			return must(native.CreateToken(t.Context(), user, time.Hour, client.AsAccessKey())).AccessKey()
		}
		admin := c.withAccessKey(newKey("admin"))
		table := admin.createTable("uploads")
		for range 2 {
			id, _ := newKey("nobody")
			c.withAccessKey(id, "wrong").startUpload()
		}
		admin.do("PutItem", `%s,"Item":{"k":{"S":"a"},"v":{"S":%q}}`, table, strings.Repeat("x", 300_000)).wantOK()
	})
}

func TestOneUserGetsHalfOfTheUnverifiedMemory(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, "")
		var quotas [3]unverifiedQuota
		for i := range quotas {
			quotas[i].api = c.api
			defer quotas[i].release()
		}
		must(0, quotas[0].reserve(t.Context(), "nobody", 1<<30))
		brief, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		if quotas[1].reserve(brief, "nobody", 1) == nil {
			t.Error("a user got more than half of the memory")
		}
		must(0, quotas[2].reserve(t.Context(), "ann", 1<<30))
	})
}

func TestBodiesAreReadExactly(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, "")
		table := c.createTable("bodies")
		const condition = `"ConditionExpression":"attribute_not_exists(#a)"`
		for members, want := range map[string]string{
			`"ConditionExpression":"attribute_exists(k)","ConditionExpression":null`: "ConditionExpression is a duplicate",
			condition + `,"ExpressionAttributeNames":{"#a":"x","#a":"y"}`:            "ExpressionAttributeNames.#a is a duplicate",
			condition + `,"ExpressionAttributeNames":{"#a":"\ud83d"}`:                "#a contains an unpaired surrogate",
			`"Expected":{"\ud83d":{"Exists":false}}`:                                 "unpaired surrogate",
		} {
			got := c.do("DeleteItem", "%s,%s,%s", table, keyA, members)
			if got.field("__type") != string(serializationError) || !strings.Contains(got.body, want) {
				t.Errorf("%s: got %s, want %q", members, got.body, want)
			}
		}
		c.do("DeleteItem", `%s,%s,"Expected":{"a":{"Exists":false},"A":{"Exists":false}}`, table, keyA).wantOK()
		got := c.do("TransactWriteItems", `"TransactItems":[%s{}]`, strings.Repeat("{},", 100_000))
		if !strings.Contains(got.body, "TransactItems has more than") {
			t.Errorf("a long list was decoded: %s", got.body)
		}
		c.send("POST", "\ufeff{}", "X-Amz-Target", targetPrefix+"ListTables").wantOK()
	})
}
