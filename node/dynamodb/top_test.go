package dynamodb

import (
	"math"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

func TestLoadIsAttributedToAccessKeyUser(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, native := startSecureNode(t)
		must(0, native.GrantRights(t.Context(), []client.Grant{{To: "app", Right: client.PermissionAdmin}}))
		app := c.withAccessKey(must(native.CreateToken(t.Context(), "app", time.Hour, client.AsAccessKey())).AccessKey())
		table := app.createTable("orders")
		must(native.Top(t.Context(), client.TopScope{}))
		app.do("PutItem", `%s,"Item":{"k":{"S":"a"}}`, table).wantOK()
		for range 3 {
			app.do("GetItem", "%s,%s", table, keyA).wantOK()
		}
		top := must(native.Top(t.Context(), client.TopScope{Bucket: "orders", MinWindow: time.Second}))
		if len(top.Keys) != 1 || top.Keys[0].User != "app" ||
			math.Round(top.Total.RequestRate) != 4 || math.Round(top.Total.WriteRate) != 1 {
			t.Errorf("got %+v", top)
		}
	})
}
