package cli

import (
	"net/http"
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node/config"
)

// --if-version accepts an ETag of the HTTP API, with or without its quotes.
func TestIfVersionAcceptsETag(t *testing.T) {
	t.Parallel()
	cfg := config.Default()
	cfg.Name = "n1"
	cfg.Dir = t.TempDir()
	cfg.BootstrapExpect = 1
	cfg.Partitions = 8
	cfg.APIShutdownDelay = 0
	for _, addr := range []*string{&cfg.ClientAddr, &cfg.PeerAddr, &cfg.GossipAddr, &cfg.HTTPAddr, &cfg.APIAddr} {
		*addr = "127.0.0.1:0"
	}
	addrs, _ := startNode(t, cfg)
	c := cli{environ: []string{"STARLING_ADDR=" + addrs.Client}}
	c.mustRun(t, "health", "--wait", "1m")
	c.mustRun(t, "bucket", "create", "accounts", "--conflict", "linearizable")
	c.mustRun(t, "set", "k", "v", "-b", "accounts")

	for name, form := range map[string]*strings.Replacer{
		"ETag":        strings.NewReplacer("\r", ""),
		"header line": strings.NewReplacer(),
		"JSON field":  strings.NewReplacer("\r", "", `"`, ""),
		"HLC@ACTOR":   strings.NewReplacer("\r", "", `"`, "", "-", "@"),
	} {
		resp, err := http.Get("http://" + addrs.API + "/v1/buckets/accounts/items/k")
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close() // only the header is needed
		version := form.Replace(resp.Header.Get("Etag") + "\r")
		for _, want := range []int{cmdenv.ExitOK, cmdenv.ExitPrecondition} { // the first write outdates the version
			if r := c.run(t, "set", "k", "v", "-b", "accounts", "--if-version", version); r.code != want {
				t.Errorf("%s %q: got %+v, want exit %d", name, version, r, want)
			}
		}
	}
}
