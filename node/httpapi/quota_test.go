package httpapi

import (
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

func TestQuotas(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cluster, tlsConfigFor := startSecureNode(t)
		c := newCaller(t, cluster, tlsConfigFor("admin"))
		c.do("PUT team", `{"max_bytes":-1}`).want(400)
		c.do("PUT team", `{"max_bytes":3}`).want(201, "max_bytes=3")
		c.do("PUT team/items/a", "value").want(200)
		time.Sleep(3 * time.Second)
		c.do("PUT team/items/b", "value").want(507, "reason=BUCKET_QUOTA", "outcome=rejected", "metadata.quota=3")
		c.do("GET team?usage=true", "").want(200, "quota.used_bytes=6", "quota.max_bytes=3")
		c.do("PATCH team", `{"ttl":"1h"}`).want(200, "max_bytes=3")
		c.do("PATCH team", `{"max_bytes":0}`).want(200)
		c.do("PUT team/items/b", "value").want(200)

		admin := cluster.Client(client.WithTLS(tlsConfigFor("admin")))
		must(admin.SetUserQuota(t.Context(), "admin", client.UserQuotaChange{BytesPerSecond: 4}))
		c.do("GET team/items/a", "").want(200)
		rejected := c.do("GET team/items/a", "").want(429, "reason=RATE_QUOTA", "metadata.limit=bytes")
		if got := rejected.Header.Get("Retry-After"); got != "1" {
			t.Errorf("Retry-After is %q", got)
		}
		c.do("DELETE team/items/a", "").want(200)
		time.Sleep(time.Second)
		c.do("GET team/items/b", "").want(200)
	})
}

func TestFailedDeleteIsLimited(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cluster, tlsConfigFor := startSecureNode(t)
		c := newCaller(t, cluster, tlsConfigFor("admin"))
		c.do("PUT team", `{"conflict":"linearizable"}`).want(201)
		tag := c.do("PUT team/items/a", "value").want(200).Header.Get("Etag")
		c.do("PUT team/items/a", "later").want(200)
		c.do("POST team/leases/job?ttl=1m", "")
		admin := cluster.Client(client.WithTLS(tlsConfigFor("admin")))
		must(admin.SetUserQuota(t.Context(), "admin", client.UserQuotaChange{BytesPerSecond: 2}))
		c.do("DELETE team/items/a", "", "If-Match", tag).want(412)
		start := time.Now()
		c.do("DELETE team/items/a", "", "If-Match", tag).want(412)
		if took := time.Since(start); took < time.Second {
			t.Errorf("a failed delete above the quota took %v", took)
		}
		rejected := c.do("DELETE team/items/a?timeout=1s", "", "If-Match", tag).want(429, "reason=RATE_QUOTA", "outcome=rejected")
		if got := rejected.Header.Get("Retry-After"); got != "1" || rejected.Header.Get("Etag") != "" {
			t.Errorf("the headers are %v", rejected.Header)
		}
		// A release goes before other deletes, until failed ones have used up the allowance for leases too.
		const release = "DELETE team/leases/job?token=0000000000000001&timeout=1s"
		c.do(release, "").want(409, "reason=LEASE_LOST")
		c.do(release, "").want(429, "reason=RATE_QUOTA")
		c.do("DELETE team/items/a", "", "If-Match", "*").want(200)
	})
}
