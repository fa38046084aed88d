package cli

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/test/memcluster"
)

// No lease command mistakes an item of a non-linearizable bucket for a lease.
func TestLeaseCommandsRejectOrdinaryBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 1)}
		c.mustRun(t, "bucket", "create", "latest", "--conflict", "lww")
		for _, bucket := range []string{"default", "latest"} {
			c.mustRun(t, "set", "greeting", "hello", "-b", bucket)
			for _, line := range []string{
				"show", "show -o json", "show greeting", "acquire greeting",
				"renew greeting --token 0000000000000001", "release greeting --token 0000000000000001",
			} {
				r := c.run(t, strings.Fields("lease "+line+" -b "+bucket)...)
				if r.code != cmdenv.ExitUsage || r.out != "" || !strings.Contains(r.stderr, "is not linearizable") {
					t.Errorf("lease %s -b %s: exit %d: %s%s", line, bucket, r.code, r.out, r.stderr)
				}
			}
		}
	})
}

func TestLeaseCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 3)}
		if out := c.mustRun(t, "lease", "show"); out != "no leases\n" {
			t.Errorf("at first: %s", out)
		}
		expect := func(code int, wantStderr string, args ...string) {
			t.Helper()
			if r := c.run(t, args...); r.code != code || !strings.Contains(r.stderr, wantStderr) {
				t.Errorf("starling %s: exit %d, want %d and %q: %s",
					strings.Join(args, " "), r.code, code, wantStderr, r.stderr)
			}
		}
		token := strings.TrimSpace(c.mustRun(t, "lease", "acquire", "job", "--ttl", "10s", "--label", "ann"))
		expect(cmdenv.ExitPrecondition, `lease "job" is held by ann with token `+token, "lease", "acquire", "job")
		expect(cmdenv.ExitPrecondition, "is held by ann", "lease", "acquire", "job", "--wait", "3s")
		expect(cmdenv.ExitPrecondition, "is held by ann", "lease", "run", "job", "--", "true")
		time.Sleep(5 * time.Second)
		c.mustRun(t, "lease", "renew", "job", "--token", token)
		time.Sleep(8 * time.Second) // the original TTL has elapsed

		var shown, one struct {
			Name, Token, Holder, Label, Since, Expires string
			TTL                                        int `json:"ttl_ms"`
		}
		var list struct{ Leases []json.RawMessage }
		if err := json.Unmarshal([]byte(c.mustRun(t, "lease", "show", "job", "-o", "json")), &shown); err != nil {
			t.Fatal(err)
		}
		if shown.Name != "job" || shown.Token != token || shown.Label != "ann" || shown.TTL != 10_000 ||
			shown.Holder == "" || shown.Since >= shown.Expires {
			t.Errorf("lease show printed %+v", shown)
		}
		if err := json.Unmarshal([]byte(c.mustRun(t, "lease", "show", "-o", "json")), &list); err != nil ||
			len(list.Leases) != 1 {
			t.Fatalf("%v, %s", err, list.Leases)
		}
		if err := json.Unmarshal(list.Leases[0], &one); err != nil || one != shown {
			t.Errorf("the list has %+v, %v", one, err)
		}
		if out := c.mustRun(t, "lease", "show"); !strings.Contains(out, token) {
			t.Errorf("lease show printed %s", out)
		}
		if out := c.mustRun(t, "get", "job", "-b", "leases"); !strings.Contains(out, `"label":"ann"`) ||
			!strings.Contains(out, token) {
			t.Errorf("the record is %s", out)
		}

		expect(cmdenv.ExitPrecondition, "was lost", "lease", "release", "job", "--token", "0000000000000001")
		c.mustRun(t, "lease", "release", "job", "--token", token)
		expect(cmdenv.ExitPrecondition, "was lost", "lease", "release", "job", "--token", token)
		expect(cmdenv.ExitPrecondition, "was lost", "lease", "renew", "job", "--token", token)
		expect(cmdenv.ExitNotFound, `lease "job" is not held in bucket leases`, "lease", "show", "job")
		if next := strings.TrimSpace(c.mustRun(t, "lease", "acquire", "job")); next <= token {
			t.Errorf("token %s came after %s", next, token)
		}
		expect(cmdenv.ExitUsage, "must be between", "lease", "acquire", "job", "--ttl", "1ms")
		expect(cmdenv.ExitUsage, "16 hex digits", "lease", "renew", "job", "--token", "7")
		expect(cmdenv.ExitUsage, "NAME -- COMMAND", "lease", "run", "job", "true")
		expect(cmdenv.ExitUsage, "no-such-command", "lease", "run", "job", "--", "no-such-command")
	})
}
