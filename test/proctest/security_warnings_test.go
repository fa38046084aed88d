//go:build unix

package proctest

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/test/long"
)

// TestSecurityWarnings checks that status and doctor warn about other nodes: n2 runs with --auth
// off, and the certificate of n3 is about to expire. n1 and n2 renew their own certificates, so
// they must cause no expiry warning.
func TestSecurityWarnings(t *testing.T) {
	long.Test(t)
	c := newUnstarted(t, Options{Nodes: 3})
	certs := c.makeCerts("init", "--cluster", c.Name)
	for i, args := range [][]string{
		{"--certs", certs},
		{"--certs", certs, "--auth", "off"},
		{"--certs", c.makeCerts("node", "n3", "--dir", certs, "--days", "5")},
	} {
		c.Node(i).Args = append(c.Node(i).Args, args...)
	}
	c.Restart(c.AllIndexes()...)
	for _, command := range []string{"status", "doctor"} {
		var out string
		c.Within(WaitTimeout, command+" warns and succeeds", func() bool {
			var err error
			out, err = c.runCLI(command, "--cert-dir", certs)
			return err == nil && strings.Contains(out, "(--auth) (off: n2; on: n1, n3)") &&
				strings.Contains(out, "the certificate of n3 expires in 4 days")
		}, func() string { return out })
		if strings.Count(out, "expires") != 1 || strings.Count(out, "differ") != 1 {
			t.Errorf("%s printed other warnings:\n%s", command, out)
		}
	}
}
