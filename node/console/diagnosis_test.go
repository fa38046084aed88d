package console_test

import (
	"context"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/console"
)

func TestPartitionHealth(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newRealConsole(t, time.Hour)
		wantMetrics := func(under, unavailable string) {
			t.Helper()
			resp, err := c.HTTPClient().Get("http://" + c.HTTPAddr(0) + "/metrics")
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			body, _ := io.ReadAll(resp.Body)
			for _, line := range []string{"under_replicated " + under, "unavailable " + unavailable} {
				if !strings.Contains(string(body), "\nstarling_partitions_"+line+"\n") {
					t.Errorf("the metrics lack starling_partitions_%s", line)
				}
			}
		}
		s, err := c.n1Client.Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		all := strconv.Itoa(s.Partitions)
		const under, unavailable = `Under-replicated partitions</dt><dd class=`, `Unavailable partitions</dt><dd class=`
		c.waitForText("/", under+`"ok">0 of`, unavailable+`"ok">0 of`)
		wantMetrics("0", "0")
		c.Stop(2)
		c.waitForText("/", under+`"look">`+all, unavailable+`"ok">0 of`, ">stopped<", "!>left<")
		wantMetrics(all, "0")
		c.Stop(1)
		c.waitForText("/", unavailable+`"bad">`+all, "no strict quorum in 1 bucket")
		wantMetrics(all, all)
	})
}

// expiringTokenCluster answers as it would to an admin.
type expiringTokenCluster struct{ console.Cluster }

func (c expiringTokenCluster) Status(ctx context.Context, opts ...client.CallOption) (*client.Status, error) {
	s, err := c.Cluster.Status(ctx, opts...)
	if err == nil {
		s.ExpiringTokens = []client.ExpiringToken{{User: "payroll", ID: "1@payroll", Expires: s.Time.Add(time.Hour)}}
	}
	return s, err
}

func TestSharedFindingsNameNoToken(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		h := console.New(console.Options{
			Cluster: expiringTokenCluster{newRealConsole(t, time.Hour).n1Client}, Node: "n1",
			IsEncrypted: func(context.Context) bool { return false }, User: func(context.Context) string { return "" },
		})
		checkPageText(t, h, "/", "a token is in use and expires", "!payroll")
	})
}
