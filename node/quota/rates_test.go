package quota_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/quota"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// secureCluster has three nodes that enforce permissions. The users app and other may access all buckets.
type secureCluster struct {
	*testcluster.Cluster
	t      *testing.T
	admin  *client.Client
	tlsFor func(user string) *tls.Config
}

func startSecureCluster(t *testing.T) secureCluster {
	ca := must(identity.NewAuthority("test", time.Now()))
	c := secureCluster{t: t}
	c.Cluster = testcluster.New(t, testcluster.Options{
		Nodes: 3, SkipWaitReady: true, Configure: func(_ int, cfg *config.Config) {
			cfg.Certs, cfg.Partitions = t.TempDir(), 16
			must(0, os.WriteFile(filepath.Join(cfg.Certs, certs.CACertFile), ca.Cert, 0o600))
			must(0, os.WriteFile(filepath.Join(cfg.Certs, certs.CAKeyFile), ca.Key, 0o600))
		},
	})
	for i := range c.Size() {
		c.Eventually("the node is ready", func() bool { return c.Node(i).NotReady() == "" })
	}
	c.tlsFor = func(user string) *tls.Config {
		name := identity.Name{Cluster: "test", Kind: identity.User, Name: user}
		pair := must(must(identity.LoadAuthority(ca.Cert, ca.Key)).Issue(name, nil, time.Now(), time.Hour))
		return &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{must(tls.X509KeyPair(pair.Cert, pair.Key))}}
	}
	c.admin = c.Client(client.WithTLS(c.tlsFor("admin")))
	for _, user := range []string{"app", "other"} {
		for _, p := range []client.Permission{client.PermissionRead, client.PermissionWrite, client.PermissionDelete} {
			must(0, c.admin.GrantRights(t.Context(), []client.Grant{{To: user, Right: p, Bucket: "*"}}))
		}
	}
	return c
}

func (c secureCluster) limitApp(change client.UserQuotaChange) {
	must(c.admin.SetUserQuota(c.t.Context(), "app", change))
	time.Sleep(measured)
}

// kv returns a client that neither retries nor chooses its node.
func (c secureCluster) kv(user string, node int) pb.KVClient {
	return pb.NewKVClient(c.dial(user, node))
}

func (c secureCluster) dial(user string, node int) *grpc.ClientConn {
	conn := must(grpc.NewClient("passthrough:///"+c.ClientAddr(node), grpc.WithContextDialer(c.Dial),
		grpc.WithTransportCredentials(credentials.NewTLS(c.tlsFor(user)))))
	c.t.Cleanup(func() { _ = conn.Close() }) // fails only if it is closed already
	return conn
}

func wantNear(t *testing.T, what string, got, want float64) {
	t.Helper()
	if math.Abs(got-want) > want/4 {
		t.Errorf("%s: got %.1f, want %.1f within 25%%", what, got, want)
	}
}

func TestTenTimesTheRate(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const rate, warmUp, seconds = 10, 5, 6
		c := startSecureCluster(t)
		c.limitApp(client.UserQuotaChange{RequestsPerSecond: rate})
		app, other := []pb.KVClient{c.kv("app", 0), c.kv("app", 1), c.kv("app", 2)}, c.kv("other", 0)
		get := &pb.GetRequest{Key: &pb.ItemKey{PartitionKey: []byte("k")}}
		for _, nodes := range []int{1, 3} {
			admitted, start := 0, time.Now()
			for i := range (warmUp + seconds) * 10 * rate {
				time.Sleep(time.Until(start.Add(time.Duration(i) * time.Second / (10 * rate))))
				_, err := app[i%nodes].Get(t.Context(), get)
				if err != nil && !strings.Contains(err.Error(), "user app has exceeded its quota of 10 requests per second") {
					t.Fatal(err)
				}
				if err == nil && i >= warmUp*10*rate {
					admitted++
				}
				if i%5 == 0 {
					wantOK(t, "another user", errOf(other.Get(t.Context(), get)))
				}
			}
			wantNear(t, fmt.Sprint("requests per second through ", nodes), float64(admitted)/seconds, rate)
		}
		status := must(c.admin.Status(t.Context()))
		if len(status.ThrottledUsers) != len(status.Nodes) {
			t.Fatalf("the throttled users are %v", status.ThrottledUsers)
		}
		for i, u := range status.ThrottledUsers {
			if u.User != "app" || u.Node != status.Nodes[i].Name || u.Rejected == 0 {
				t.Errorf("%s reports the throttled user %v", status.Nodes[i].Name, u)
			}
		}
	})
}

func TestClientWaitsForItsQuota(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startSecureCluster(t), t.Context()
		var keys []client.Key
		for i := range 20 {
			keys = append(keys, key(i))
			must(c.admin.Put(ctx, "default", key(i), make([]byte, 1000), client.W(client.All)))
		}
		c.limitApp(client.UserQuotaChange{BytesPerSecond: 5000})
		token := must(c.admin.CreateToken(ctx, "app", time.Hour)).Text()
		app := c.Client(client.WithTLS(&tls.Config{InsecureSkipVerify: true}),
			client.WithToken(func(context.Context) (string, error) { return token, nil }))

		// Most of these are client-coordinated reads from the cache.
		read := func(n int) {
			for i := range n {
				must(app.Get(ctx, "default", keys[i%len(keys)]))
			}
		}
		read(80)
		start := time.Now()
		read(100)
		wantNear(t, "bytes per second", 100*1000/time.Since(start).Seconds(), 5000)

		start, items := time.Now(), 0
		for range 8 {
			for page, err := range app.Scan(ctx, "default", client.ScanOptions{}) {
				items += len(must(page, err).Items)
			}
		}
		if took := time.Since(start); items != 8*len(keys) || took < 15*time.Second {
			t.Errorf("scans returned %d items in %v", items, took)
		}

		// A request above the burst passes, and leaves a debt that only deletes can ignore.
		c.limitApp(client.UserQuotaChange{RequestsPerSecond: 1, NoByteLimit: true})
		direct, batch := c.kv("app", 0), &pb.BatchGetRequest{}
		for i := range 50 {
			batch.Keys = append(batch.Keys, &pb.ItemKey{PartitionKey: key(i).Partition})
		}
		for node := range c.Size() {
			wantOK(t, "a large batch", errOf(c.kv("app", node).BatchGet(ctx, batch)))
		}
		_, err := app.Put(ctx, "default", key("new"), nil, client.Timeout(3*time.Second))
		if !errors.Is(err, client.ErrRateQuota) || errors.Is(err, client.ErrOutcomeUnknown) || errors.Is(err, client.ErrOverloaded) {
			t.Errorf("a put in debt: %v", err)
		}
		wantOK(t, "delete", errOf(app.Delete(ctx, "default", keys[0])))
		wantOK(t, "batch delete", app.BatchDelete(ctx, "default", keys[1:3])[0].Err)

		if _, err := app.SetUserQuota(ctx, "app", client.UserQuotaChange{NoRequestLimit: true}); !errors.Is(err, client.ErrPermission) {
			t.Errorf("a user lifts its own quota: %v", err)
		}
		for user, change := range map[string]client.UserQuotaChange{
			"app": {}, "other": {BytesPerSecond: -1}, "@role": {BytesPerSecond: 1}, "": {BytesPerSecond: 1},
		} {
			if _, err := c.admin.SetUserQuota(ctx, user, change); !errors.Is(err, client.ErrInvalidArgument) {
				t.Errorf("the quota %+v for %q: %v", change, user, err)
			}
		}
		must(0, c.admin.GrantRights(ctx, []client.Grant{{To: "app", Right: client.PermissionView}}))
		if got := must(c.admin.ListUserQuotas(ctx)); fmt.Sprint(got) != "[{app 1 0}]" {
			t.Errorf("the quotas are %v", got)
		}
		c.limitApp(client.UserQuotaChange{NoRequestLimit: true})
		wantOK(t, "a batch without a quota", errOf(direct.BatchGet(ctx, batch)))
		if got := must(c.admin.ListUserQuotas(ctx)); len(got) != 0 {
			t.Errorf("the quotas are %v", got)
		}
		if logs := c.Log(0) + c.Log(1) + c.Log(2); !strings.Contains(logs, "app requests=1 bytes=0") {
			t.Error("the change was not audited")
		}
	})
}

// A wait for an outdated version returns the value at once, like a read.
func TestWaitChangeIsLimited(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startSecureCluster(t), t.Context()
		_, _, err := c.admin.CreateBucket(ctx, client.Bucket{Name: "linear", Conflict: client.ConflictLinearizable})
		wantOK(t, "create", err)
		must(c.admin.Put(ctx, "linear", key("k"), []byte("value")))
		c.limitApp(client.UserQuotaChange{RequestsPerSecond: 1})
		app, admitted := c.kv("app", 0), 0
		wait := &pb.WaitChangeRequest{Bucket: "linear", Key: &pb.ItemKey{PartitionKey: key("k").Partition}}
		for range 20 {
			if _, err := app.WaitChange(ctx, wait); err == nil {
				admitted++
			} else if !strings.Contains(err.Error(), "has exceeded its quota") {
				t.Fatal(err)
			}
		}
		if admitted == 0 || admitted > 5 {
			t.Errorf("%d of 20 waits passed a quota of 1 request per second", admitted)
		}
	})
}

// Other users' transactions wait for a turn until it ends or expires.
func TestThrottledUserEndsItsTurn(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startSecureCluster(t), t.Context()
		c.limitApp(client.UserQuotaChange{RequestsPerSecond: 1})
		app := pb.NewTransactionsClient(c.dial("app", 0))
		ticket := bytes.Repeat([]byte{1}, 33)
		rejected := 0
		for range 10 {
			wantOK(t, "ending a turn", errOf(app.Transact(ctx, &pb.TransactRequest{Ticket: ticket})))
			_, err := app.Transact(ctx, &pb.TransactRequest{Ticket: ticket, Token: []byte("token")})
			if strings.Contains(fmt.Sprint(err), "has exceeded its quota") {
				rejected++
			}
		}
		if rejected < 5 {
			t.Errorf("%d of 10 lookups of a token were rejected at a quota of 1 request per second", rejected)
		}
	})
}

// A commit that was rejected would hold its turn while the client waits.
func TestThrottledUserCommitsInItsTurn(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startSecureCluster(t), t.Context()
		create(t, c.admin, client.Bucket{Name: "linear", Conflict: client.ConflictLinearizable})
		first := client.ItemRef{Bucket: "linear", Key: key("a")}
		must(c.admin.Transactions().Write(ctx, []client.Action{first.Put(nil)})) // turns need the bucket of records
		c.limitApp(client.UserQuotaChange{RequestsPerSecond: 1})
		app := pb.NewTransactionsClient(c.dial("app", 0))
		a, b := &pb.ItemKey{PartitionKey: []byte("a")}, &pb.ItemKey{PartitionKey: []byte("b")}
		snapshot := must(app.TransactGet(ctx, &pb.TransactGetRequest{
			ForUpdate: true, AfterConflict: true, Items: []*pb.TransactItem{{Bucket: "linear", Key: a}, {Bucket: "linear", Key: b}},
		}))
		commit := func(ticket []byte) error {
			return errOf(app.Transact(ctx, &pb.TransactRequest{Ticket: ticket, Actions: []*pb.TransactAction{
				{Bucket: "linear", Key: a, Write: &pb.TransactAction_Put{Put: []byte("v")}},
			}}))
		}
		if err := commit(nil); !strings.Contains(fmt.Sprint(err), "has exceeded its quota") {
			t.Fatalf("a commit without a turn: %v", err)
		}
		wantOK(t, "a commit in its turn", commit(snapshot.GetTicket()))

		// Reusing the ticket does not raise the rate.
		const seconds = 20
		admitted := 0
		for range 10 * seconds {
			time.Sleep(100 * time.Millisecond)
			if commit(snapshot.GetTicket()) == nil {
				admitted++
			}
		}
		wantNear(t, "commits with a used ticket", float64(admitted), seconds)
	})
}

func TestSilentPeerLosesItsShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		quotas := map[string]auth.Quota{"app": {RequestsPerSecond: 100}}
		rates := quota.NewRates(func() map[string]auth.Quota { return quotas })
		offer := func(seconds int) (admitted float64) {
			for range seconds * 1000 {
				if time.Sleep(time.Millisecond); rates.User("app").Admit(quota.Ordinary, 1, 0) == nil {
					admitted++
				}
			}
			return admitted / float64(seconds)
		}
		offer(5)
		rates.RecordDemand(ring.NodeID{1}, []*peerpb.UserDemand{{User: "app", RequestRate: 3000}})
		rates.RecordDemand(ring.NodeID{2}, []*peerpb.UserDemand{{User: "app", RequestRate: math.NaN()}})
		offer(2)
		wantNear(t, "a quarter of the demand", offer(5), 25)
		wantNear(t, "the used ratio", rates.Uses()[0].Ratio, 40)
		offer(5)
		wantNear(t, "after the peer's report has expired", offer(5), 100)
		if n := testing.AllocsPerRun(10, func() { rates.User("app").Charge(quota.Ordinary, 1, 1) }); n != 0 {
			t.Errorf("a charge allocates %v times", n)
		}
	})
}

// A delete whose condition fails has read the item, and may return it.
func TestFailedDeleteIsLimited(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startSecureCluster(t), t.Context()
		create(t, c.admin, client.Bucket{Name: "linear", Conflict: client.ConflictLinearizable})
		for _, name := range []string{"a", "b", "c"} {
			must(c.admin.Put(ctx, "linear", key(name), []byte("value")))
		}
		c.limitApp(client.UserQuotaChange{RequestsPerSecond: 1})
		app := c.Client(client.WithTLS(c.tlsFor("app")), client.MaxTries(1))
		direct, value := c.kv("app", 0), []byte("value")
		for name, deleteIf := range map[string]func(value []byte) error{
			"Session": func(value []byte) error { return errOf(app.Delete(ctx, "linear", key("a"), client.IfValue(value))) },
			"Transact": func(value []byte) error {
				ref := client.ItemRef{Bucket: "linear", Key: key("b")}
				return errOf(app.Transactions().Write(ctx, []client.Action{ref.Delete(client.IfValue(value))}))
			},
			"Change": func(value []byte) error {
				reply, err := direct.Change(ctx, &pb.ChangeRequest{
					Bucket: "linear", Key: &pb.ItemKey{PartitionKey: key("c").Partition},
					Condition: &pb.Condition{Is: &pb.Condition_Value{Value: value}}, Action: &pb.ChangeRequest_Delete{Delete: true},
				})
				if reply.GetPresent() != nil {
					return client.ErrPrecondition
				}
				return err
			},
		} {
			time.Sleep(measured)
			start := time.Now()
			for range 20 {
				if err := deleteIf([]byte("other")); !errors.Is(err, client.ErrPrecondition) {
					t.Fatalf("%s: %v", name, err)
				}
			}
			if took := time.Since(start); took < 10*time.Second {
				t.Errorf("%s: 20 failed deletes passed a quota of 1 request per second in %v", name, took)
			}
			wantOK(t, name+" with a true condition", deleteIf(value))
		}
	})
}

// The node wraps large messages of a stream, to track their memory.
func TestScanOfLargePagesIsLimited(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const size = 1 << 20
		c, ctx := startSecureCluster(t), t.Context()
		must(c.admin.Put(ctx, "default", key("k"), make([]byte, size), client.W(client.All)))
		c.limitApp(client.UserQuotaChange{BytesPerSecond: size})
		app, start := c.kv("app", 0), time.Now()
		for range 8 {
			stream := must(app.Scan(ctx, &pb.ScanRequest{}))
			for _, err := stream.Recv(); !errors.Is(err, io.EOF); _, err = stream.Recv() {
				must(0, err)
			}
		}
		if took := time.Since(start); took < 5*time.Second {
			t.Errorf("scans read eight seconds' worth of bytes in %v of fake time", took)
		}
	})
}
