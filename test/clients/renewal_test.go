//go:build unix

package clients

import (
	"bytes"
	"encoding/json"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/lease"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

const (
	// firstLifetime is how long the first credentials last. A client's calls must have begun by then.
	firstLifetime = 30 * time.Second
	heldLeaseTTL  = 30 * time.Second
	// renewalTimeout exceeds the duration of the whole test.
	renewalTimeout = 10 * time.Minute
	// numLargeValues values of a megabyte exceed a stream's window, so the node must wait for the consumer.
	numLargeValues = 8
	// The bucket "large" has those values, and the linearizable bucket "small" has the items of feeds and waits.
	largeBucket, smallBucket = "large", "small"
	blockedLease             = "blocked"
)

// TestRenewal starts every kind of long call in every library and in the CLI, with a token and with a certificate.
// The calls must outlast a credential that was replaced in time. They must end if it was not, or if the user is revoked.
func TestRenewal(t *testing.T) {
	long.Test(t)
	r := startRenewal(t)
	var drivers []*driver
	for _, library := range allClients() {
		drivers = append(drivers, startDriver(t, root, library))
	}
	resumeHistories := r.stallHistories()

	// The clients start one at a time, each with its own credentials, so that a slow machine has time for each.
	var renewed []*longCalls
	var lapsed []*endlessCalls
	var commands []*longCommands
	for _, kind := range []string{"token", "certificate"} {
		for _, d := range drivers {
			replaced := r.newCredential(kind, firstLifetime)
			renewed = append(renewed, r.startCalls(d, replaced))
			r.replace(replaced)
			lapsed = append(lapsed, r.startEndlessCalls(d, r.newCredential(kind, firstLifetime)))
		}
		replaced := r.newCredential(kind, firstLifetime)
		commands = append(commands, r.startCommands(replaced, r.newCredential(kind, firstLifetime)))
		r.replace(replaced)
	}
	lastExpiry := time.Now().Add(firstLifetime)
	time.Sleep(time.Until(lastExpiry))

	resumeHistories()
	r.set(smallBucket, "late", []byte("late"))
	for i, calls := range renewed {
		calls.wantSuccess(lastExpiry)
		lapsed[i].wantRefusal("expired")
	}
	for _, c := range commands {
		c.wantSuccess(lastExpiry)
		c.lapsedFeed.wantExit(exitPermission)
	}

	r.cli("user", "revoke", "app")
	for _, calls := range renewed {
		calls.wantRefusal("revoked")
	}
	for _, c := range commands {
		c.feed.wantExit(exitPermission)
		c.waiter.wantExit(exitPermission)
	}
}

// renewal has a node that requires credentials, and issues those of the user "app".
type renewal struct {
	*testing.T
	cluster
	dir       string
	authority *identity.Authority
}

func startRenewal(t *testing.T) *renewal {
	r := &renewal{T: t, dir: t.TempDir()}
	runCLI(t, r.dir, "cert", "init", "--cluster", "shop")
	certs := filepath.Join(r.dir, "certs")
	r.Cluster, r.apis = proctest.StartWithAPI(t, proctest.Options{
		Nodes: 1, Name: "shop", Args: append(newArchive(t), "--certs", certs, "--partitions", "16"),
	})
	r.cli("health", "--wait", proctest.WaitTimeout.String())
	r.cli("user", "grant", "app", "admin")
	r.cli("bucket", "create", largeBucket, "--conflict", "lww")
	r.cli("bucket", "create", "pages", "--conflict", "lww")
	r.cli("bucket", "create", smallBucket, "--conflict", "linearizable")
	r.cli("lease", "acquire", blockedLease, "--ttl", "1h")
	r.cli("backup", "enable")
	r.cli("backup", "now")
	var err error
	r.authority, err = identity.LoadAuthority(r.read("certs/ca.crt"), r.read("certs/ca.key"))
	must(t, err)
	r.reference = r.openGoClient(certs)
	r.set(smallBucket, "early", []byte("early"))
	for i := range numLargeValues {
		value := bytes.Repeat([]byte{'a' + byte(i)}, 1_000_000)
		r.set(largeBucket, fmt.Sprint(i), value)
		r.set("pages", fmt.Sprint(i), value[:1])
		r.set("default", "busy", value)
		time.Sleep(1500 * time.Millisecond) // a history merges the changes of one second
	}
	return r
}

func (r *renewal) cli(args ...string) {
	runCLI(r.T, r.dir, append(args, "--addr", r.Node(0).Client, "--cert-dir", "certs")...)
}

func (r *renewal) read(name string) []byte {
	contents, err := os.ReadFile(filepath.Join(r.dir, name))
	must(r.T, err)
	return contents
}

func (r *renewal) openGoClient(dir string) *client.Client {
	config, err := client.LoadTLS(dir)
	must(r.T, err)
	c, err := client.Open(r.Context(), []string{r.Node(0).Client}, client.WithTLS(config),
		client.DefaultCallTimeout(proctest.WaitTimeout))
	must(r.T, err)
	r.Cleanup(func() { must(r.T, c.Close()) })
	return c
}

func (r *renewal) set(bucket, sortKey string, value []byte) {
	_, err := r.reference.Set(r.Context(), bucket, client.NewKey("p", sortKey), value)
	must(r.T, err)
}

// stallHistories occupies the two reads of the archive that a user may run, so that the node queues the others.
func (r *renewal) stallHistories() (resume func()) {
	c := r.openGoClient(r.newCredential("certificate", time.Hour).dir)
	var stops []func()
	for range 2 {
		next, stop := iter.Pull2(c.History(r.Context(), "default", client.NewKey("p", "busy"), client.HistoryOptions{}))
		r.Cleanup(stop)
		_, err, _ := next()
		must(r.T, err)
		stops = append(stops, stop)
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

// wantRenewal waits until a lease has been renewed after a time.
func (r *renewal) wantRenewal(name string, after time.Time) {
	eventually(r.T, func() error {
		info, err := lease.Get(r.Context(), r.reference, name)
		if err == nil && info == nil {
			r.Fatalf("the lease %q was lost", name)
		}
		if err == nil && info.Expires.Before(after.Add(heldLeaseTTL+2*time.Second)) {
			err = fmt.Errorf("the lease %q has not been renewed", name)
		}
		return err
	})
}

// credential is a directory with the CA's certificate, and a "token" or a "certificate" of the user "app".
type credential struct {
	kind, dir string
	expires   time.Time
}

func (c credential) path(name string) string { return filepath.Join(c.dir, name) }

func (r *renewal) newCredential(kind string, ttl time.Duration) credential {
	c := credential{kind, r.TempDir(), time.Now().Add(ttl)}
	must(r.T, os.WriteFile(c.path("ca.crt"), r.read("certs/ca.crt"), 0o600))
	r.issue(c, ttl)
	return c
}

func (r *renewal) replace(c credential) {
	r.issue(c, time.Hour)
	if time.Until(c.expires) < 2*time.Second {
		r.Fatal("the machine is too slow: a credential expired before its calls had begun")
	}
}

func (r *renewal) issue(c credential, ttl time.Duration) {
	if c.kind == "token" {
		token, err := r.reference.CreateToken(r.Context(), "app", ttl)
		must(r.T, err)
		must(r.T, os.WriteFile(c.path("token"), []byte(token.Text()), 0o600))
		return
	}
	pair, err := r.authority.Issue(identity.Name{Cluster: "shop", Kind: identity.User, Name: "app"}, nil, time.Now(), ttl)
	must(r.T, err)
	must(r.T, os.WriteFile(c.path("app.crt"), pair.Cert, 0o600))
	must(r.T, os.WriteFile(c.path("app.key"), pair.Key, 0o600))
}

// endlessCalls end only if they are refused.
type endlessCalls struct {
	user
	name         string
	feed, waiter *call
}

func (r *renewal) startEndlessCalls(d *driver, c credential) *endlessCalls {
	options := fields{"ca": c.path("ca.crt"), "token_file": c.path("token")}
	if c.kind == "certificate" {
		options = fields{"ca": c.path("ca.crt"), "cert": c.path("app.crt"), "key": c.path("app.key")}
	}
	u := d.open(r.T, options, "https://"+r.addressesFor(d)[0]).in(smallBucket)
	calls := &endlessCalls{
		user: u, name: d.library + " with a " + c.kind,
		waiter: u.start("lease", fields{"name": blockedLease, "options": fields{"ttl_ms": heldLeaseTTL.Milliseconds()}}),
		feed:   u.start("watch", fields{"options": fields{"since": "beginning"}}),
	}
	calls.feed.await(r.T, "change", "early")
	return calls
}

func (c *endlessCalls) wantRefusal(why string) {
	// The Go driver has the type "permission". JavaScript reports every failed handshake as TLS_FAILED.
	refusals := []string{"permission", "AuthError", "PermissionError"}
	for op, call := range map[string]*call{"feed": c.feed, "wait for a lease": c.waiter} {
		err := call.wait().Error
		if call == c.waiter && err != nil && err.Outcome == "unknown" {
			continue // an attempt was in flight when the connection closed
		}
		if err == nil || !slices.Contains(refusals, err.Type) && err.Reason != "TLS_FAILED" {
			c.Errorf("%s, %s: the %s ended with %+v, want a refusal", c.name, why, op, err)
		}
	}
}

// longCalls has each kind of long call of one client.
type longCalls struct {
	*endlessCalls
	renewal                     *renewal
	history, wait, scan, holder *call
}

func (r *renewal) startCalls(d *driver, c credential) *longCalls {
	u := r.startEndlessCalls(d, c)
	patient := fields{"timeout_ms": renewalTimeout.Milliseconds()}
	scanned := "pages" // the libraries request one item at a time
	if d.library == goLibrary {
		scanned = largeBucket
	}
	calls := &longCalls{
		endlessCalls: u, renewal: r,
		history: u.start("history", fields{"key": newKey("p", "early"), "options": patient}),
		wait:    u.start("wait", fields{"key": newKey("p", "late")}),
		scan:    u.in(scanned).start("paused_scan", nil),
		holder:  u.start("lease", fields{"name": u.name, "options": fields{"ttl_ms": heldLeaseTTL.Milliseconds()}}),
	}
	calls.scan.await(r.T, "paused", "")
	calls.holder.await(r.T, "held", "")
	if calls.history.ended() {
		r.Fatalf("%s: the history was not queued: %+v", u.name, calls.history.reply.Error)
	}
	return calls
}

func (c *longCalls) wantSuccess(expiry time.Time) {
	finish := func(op string, call *call, result any) {
		if reply := call.wait(); reply.Error != nil {
			c.Errorf("%s: the %s failed: %+v", c.name, op, *reply.Error)
		} else if result != nil {
			must(c.T, json.Unmarshal(reply.Result, result))
		}
	}
	var changed item
	finish("wait", c.wait, &changed)
	c.equal(c.name+": the awaited item", changed.texts(), []string{"late"})

	var changes []item
	finish("history", c.history, &changes)
	changes = slices.DeleteFunc(changes, func(change item) bool { return len(change.Values) == 0 })
	c.equal(c.name+": the history", changes, []item{{Values: [][]byte{[]byte("early")}}})

	var sortKeys []string
	c.do("release", fields{"target": c.scan.id})
	finish("scan", c.scan, &sortKeys)
	c.equal(c.name+": the scan", strings.Join(sortKeys, ""), "01234567")

	c.renewal.wantRenewal(c.name, expiry)
	c.do("release", fields{"target": c.holder.id})
	finish("lease", c.holder, nil)

	c.feed.await(c.T, "change", "late")
	if resets := slices.DeleteFunc(c.feed.eventsSoFar(), func(e event) bool { return e.Type != "reset" }); len(resets) > 1 {
		c.Errorf("%s: the feed started again", c.name)
	}
	if c.waiter.ended() {
		c.Errorf("%s: the wait for a lease ended: %+v", c.name, c.waiter.reply.Error)
	}
}
