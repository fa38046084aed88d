package cli

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// "user revoke" must fail if the user is unknown, or still has part of the permission through
// another grant.
func TestRevoke(t *testing.T) {
	addrs, certs := startTLSNode(t)
	c := cli{environ: []string{"STARLING_ADDR=" + addrs.Client, "STARLING_CERT_DIR=" + certs}}
	for _, test := range []struct {
		// grants holds the arguments of "user grant" commands, separated by ";".
		grants, revoke string
		code           int
		message        string
	}{
		{"app read --bucket default", "app read --bucket default", cmdenv.ExitOK, ""},
		{"app read write --bucket default", "app read --bucket default", cmdenv.ExitOK, ""},
		{"app read --bucket default --prefix a", "app read --bucket default --prefix b", cmdenv.ExitOK, ""},
		{"@r view; app @r", "app", cmdenv.ExitOK, ""},
		{"app @r", "@r", cmdenv.ExitOK, ""},
		{"app read --bucket default --prefix t1:", "app read --bucket default", cmdenv.ExitFailed,
			"revoke app read --bucket default --prefix t1:"},
		{"app read --bucket default", "app read --bucket default --prefix t1:", cmdenv.ExitFailed,
			"revoke app read --bucket default"},
		{"app read --bucket def*", "app read --bucket default", cmdenv.ExitFailed, "--bucket 'def*'"},
		{"app read --bucket default", "app read --bucket d*", cmdenv.ExitFailed, "--bucket default"},
		{"@r view; @s @r; @r @s; app @s view", "app view", cmdenv.ExitFailed, "revoke @r view"},
		{"@s @r; app @r @s", "app @r", cmdenv.ExitFailed, "revoke @s @r"},
		{"app operate view", "app view", cmdenv.ExitFailed, "revoke app operate"},
		{"app admin", "app write --bucket default", cmdenv.ExitFailed, "revoke app admin"},
		{"app view", "apq", cmdenv.ExitUsage, "unknown user or role"},
		{"app view", "apq view", cmdenv.ExitUsage, "unknown user or role"},
		{"app @r", "app @r --bucket default", cmdenv.ExitUsage, "not to roles"},
	} {
		for grant := range strings.SplitSeq(test.grants, ";") {
			c.mustRun(t, strings.Fields("user grant --timeout 1m "+grant)...)
		}
		for range 2 { // a repetition has the same result
			r := c.run(t, strings.Fields("user revoke --timeout 1m "+test.revoke)...)
			if r.code != test.code || !strings.Contains(r.stderr, test.message) {
				t.Errorf("grant %s, revoke %s: exit %d: %s", test.grants, test.revoke, r.code, r.stderr)
			}
		}
		for grant := range strings.SplitSeq(test.grants, ";") {
			c.mustRun(t, "user", "revoke", "--timeout", "1m", strings.Fields(grant)[0])
		}
	}

	c.stdin = "correct horse battery\n"
	c.mustRun(t, "user", "password", "ann", "--timeout", "1m")
	c.mustRun(t, "user", "revoke", "ann", "--timeout", "1m") // a password alone makes a user known
}
