package integration

import (
	"bufio"
	"context"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/memcluster"
)

// TestArchiveMetrics checks the metrics that alerts rely on before, during and after an archive
// outage.
func TestArchiveMetrics(t *testing.T) {
	configure := newArchiveConfigurer(t)
	dir := ""
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.StartWith(t, func(cfg *config.Config) {
			configure(0, cfg)
			dir = cfg.Archive
		}, "default", "default", "default")
		cl, err := client.Open(t.Context(), c.Addrs(), client.DialWith(c.Dial))
		must(t, err)
		defer func() { must(t, cl.Close()) }()
		metric := func(name string) float64 { return readMetric(t, c, "archive_"+name) }
		put := func() {
			for i := range 20 {
				_, err := cl.Put(t.Context(), "default", client.NewKey(numberedName("k", i), ""), []byte("value"))
				must(t, err)
			}
		}

		put()
		for _, name := range []string{"loss_seconds", "spool_bytes", "uploads_total", "uploads_failed_total", "base_age_seconds"} {
			if got := metric(name); got != 0 {
				t.Errorf("without an archive: %s is %v", name, got)
			}
		}
		must(t, cl.SetArchiving(t.Context(), true))
		put()
		time.Sleep(20 * time.Minute)
		if loss, spool, uploads, failed := metric("loss_seconds"), metric("spool_bytes"),
			metric("uploads_total"), metric("uploads_failed_total"); loss != 0 ||
			spool != 0 || uploads == 0 || failed != 0 {
			t.Errorf("archive up to date: loss %v, spool %v, uploads %v, failed %v", loss, spool, uploads, failed)
		}
		if age := metric("base_age_seconds"); age < 60 || age > 20*60 {
			t.Errorf("the first full backup is %v s old", age)
		}

		must(t, os.Rename(dir, dir+".away"))
		uploads := metric("uploads_total")
		put()
		time.Sleep(5 * time.Minute)
		// Allow an extra minute: idle nodes advance the latest restorable time only once a minute.
		if loss := metric("loss_seconds"); loss < 290 || loss > 370 {
			t.Errorf("loss is %v s after 300", loss)
		}
		if spool, failed := metric("spool_bytes"), metric("uploads_failed_total"); spool == 0 ||
			failed == 0 || metric("uploads_total") != uploads {
			t.Errorf("during the outage: spool %v, failed %v", spool, failed)
		}
		a, err := cl.DescribeArchive(t.Context())
		must(t, err)
		if a.Loss < 290*time.Second || len(a.Nodes) != 3 || !strings.Contains(a.Nodes[0].Problem, "check that the volume is mounted") {
			t.Errorf("during the outage: %+v", a)
		}

		must(t, os.Rename(dir+".away", dir))
		time.Sleep(time.Minute)
		if loss, spool := metric("loss_seconds"), metric("spool_bytes"); loss != 0 || spool != 0 {
			t.Errorf("the archive is back: loss %v, spool %v", loss, spool)
		}
	})
}

// readMetric reads a metric from the first node.
func readMetric(t *testing.T, c *memcluster.Cluster, name string) float64 {
	t.Helper()
	transport := &http.Transport{DisableKeepAlives: true}
	transport.DialContext = func(ctx context.Context, _, addr string) (net.Conn, error) { return c.Dial(ctx, addr) }
	reply, err := (&http.Client{Transport: transport}).Get("http://n1:7403/metrics")
	must(t, err)
	defer func() { must(t, reply.Body.Close()) }()
	for lines := bufio.NewScanner(reply.Body); lines.Scan(); {
		if value, is := strings.CutPrefix(lines.Text(), "starling_"+name+" "); is {
			v, err := strconv.ParseFloat(value, 64)
			must(t, err)
			return v
		}
	}
	t.Fatalf("no metric starling_%s", name)
	return 0
}
