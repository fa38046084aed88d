package console_test

import (
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

func TestSlowRequestsPage(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newSecureCluster(t, 3, func(cfg *config.Config) { cfg.SlowRequest = 50 * time.Millisecond })
		_, _, err := c.admin.CreateBucket(t.Context(), client.Bucket{Name: "<mark>"})
		must(0, err)
		c.wantPage("viewer", "/slow", 200, "No slow requests")
		for from := range 3 {
			c.SetLinkDelay(from, (from+1)%3, 100*time.Millisecond)
		}
		must(c.admin.Put(t.Context(), "<mark>", client.NewKey("secret", ""), nil, client.W(client.All)))
		c.Heal()
		c.wantPage("viewer", "/slow", 200, "put in &lt;mark&gt;", ">admin<", "starling debug slow", "!<mark", "!secret")
		c.wantPage("reader", "/slow", 403, "lacks the view permission", "!put in")
		c.Stop(2)
		c.wantPage("viewer", "/slow", 200, "No response from n3")
	})
}
