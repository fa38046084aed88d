package cli

import (
	"context"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A node that missed a change and reaches no majority must not claim that the change never happened.
func TestIsolatedNodeReportsNothingAsMissing(t *testing.T) {
	withLifecycle(t, []dataKind{tableKind}, func(l *lifecycle) {
		cluster := l.cli.cluster
		l.command("bucket", "create", "known", "-r", "one", "-w", "one")
		cluster.Nodes[lastNode].Stop()
		l.command("bucket", "create", "orders")
		cluster.Nodes[1], cluster.Nodes[lastNode] = cluster.Nodes[lastNode], cluster.Nodes[1]
		createIndexedTable(l, "Orders") // through the node that is listed last
		cluster.Nodes[1], cluster.Nodes[lastNode] = cluster.Nodes[lastNode], cluster.Nodes[1]
		l.must(l.client.Indexes("known").Create(l.Context(), "step", []client.IndexField{{Pointer: "/step"}}))
		cluster.Nodes[0].Stop()
		cluster.Nodes[1].Stop()
		l.restartLastNode()
		time.Sleep(time.Minute)

		l.checkIsolatedRPCs()
		for path, want := range map[string]string{
			"/v1/buckets/orders/items/k":           "503",
			"/v1/buckets/orders":                   "503",
			"/v1/buckets/known/indexes":            "503",
			"/v1/buckets/known/indexes/step/items": "503",
			"/v1/buckets/known/items/k":            "404",
			"/v1/buckets":                          `"complete":false`,
		} {
			got := l.callLastNode(http.MethodGet, path, "", "")
			l.want(path+": "+got, strings.Contains(got, want), true)
		}
		got := l.callLastNode(http.MethodPost, "/", "GetItem", `{"TableName":"Orders","Key":{"k":{"N":"7"}}}`)
		l.want("GetItem: "+got, strings.HasPrefix(got, "503"), true)

		l.cli.wantLine(l.T, "get k -b orders", cmdenv.ExitFailed, "cannot reach a majority")
		l.cli.wantLine(l.T, "bucket show orders", cmdenv.ExitFailed, "cannot reach a majority")
		l.cli.wantLine(l.T, "bucket list", cmdenv.ExitOK, "reaches only 1 of 3 members")
		l.cli.wantLine(l.T, "bucket show known", cmdenv.ExitOK, "indexes is unknown")
		l.command("set", "k", "v", "-b", "known")
		l.want("known item", strings.TrimSpace(l.command("get", "k", "-b", "known", "-o", "raw")), "v")

		cluster.Restart(l, 0)
		time.Sleep(time.Minute)
		l.command("bucket", "show", "orders")
		got = l.callLastNode(http.MethodGet, "/v1/buckets/never/items/k", "", "")
		l.want("a bucket that does not exist: "+got, strings.Contains(got, "UNKNOWN_BUCKET"), true)
		got = l.callLastNode(http.MethodGet, "/v1/buckets", "", "")
		l.want("list: "+got, strings.Contains(got, `"complete":true`), true)
	})
}

// After a recovery, the survivors are a majority again, although the lost nodes are still members.
func TestRecoveredNodeConfirmsMissingBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startRegions(t, "eu eu eu")
		c.stopNodes(2, 3)
		time.Sleep(time.Minute)
		c.wantLine(t, "get k -b never", cmdenv.ExitFailed, "cannot reach a majority")
		c.mustRunLines(t, "cluster recover n1 --unsafe")
		c.wantLine(t, "bucket show never", cmdenv.ExitNotFound, "unknown bucket")
	})
}

// Nor may an isolated node deny a user or a grant that it has missed.
func TestIsolatedNodeDeniesNothingThatItMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		admin := startSecureRegions(t, "eu eu eu")
		admin.mustRunLines(t, "user grant ann view")
		ann := admin.asUser(t, "ann")
		time.Sleep(10 * time.Second)
		admin.stopNodes(3)
		admin.mustRunLines(t, "bucket create orders", "user grant ann read -b orders", "user grant bob read -b orders")
		admin.stopNodes(1, 2)
		admin.cluster.Restart(t, lastNode)
		time.Sleep(time.Minute)

		const noMajority = "cannot reach a majority"
		ann.wantLine(t, "get k -b orders", cmdenv.ExitFailed, noMajority)
		ann.wantLine(t, "get k -b default", cmdenv.ExitPermission)
		admin.wantLine(t, "user grant ann write -b orders", cmdenv.ExitFailed, noMajority)
		admin.mustRunLines(t, "user grant ann write -b default")
		caOnly := t.TempDir()
		_, certs, _ := strings.Cut(admin.environ[0], "=")
		if err := os.Link(filepath.Join(certs, "ca.crt"), filepath.Join(caOnly, "ca.crt")); err != nil {
			t.Fatal(err)
		}
		bob := cli{cluster: admin.cluster, stdin: "the password of bob\n", environ: []string{"HOME=" + t.TempDir()}}
		bob.wantLine(t, "login bob --cert-dir "+caOnly, cmdenv.ExitFailed, noMajority)
		if r := admin.run(t, "user", "revoke", "bob", "read", "-b", "orders"); r.code == cmdenv.ExitOK ||
			strings.Contains(r.stderr, "never been granted") {
			t.Errorf("revoking a grant that the node has missed: %+v", r)
		}
	})
}

// checkIsolatedRPCs expects NOT_READY, which clients retry on another node.
func (l *lifecycle) checkIsolatedRPCs() {
	conn, err := grpc.NewClient("passthrough:///"+l.cli.cluster.Nodes[lastNode].Addr,
		grpc.WithContextDialer(l.cli.cluster.Dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
	l.must(conn, err)
	defer conn.Close()
	wantNotReady := func(_ any, err error) {
		l.Helper()
		if details := status.Convert(err).Proto().String(); !strings.Contains(details, "NOT_READY") {
			l.Errorf("got the error %v, want NOT_READY", err)
		}
	}
	ctx, admin, indexes := l.Context(), pb.NewClusterClient(conn), pb.NewIndexesClient(conn)
	wantNotReady(pb.NewKVClient(conn).Get(ctx, &pb.GetRequest{Bucket: "orders", Key: &pb.ItemKey{PartitionKey: []byte("k")}}))
	wantNotReady(admin.Locate(ctx, &pb.LocateRequest{Bucket: "orders", PartitionKey: []byte("k")}))
	wantNotReady(admin.ListBuckets(ctx, &pb.ListBucketsRequest{Name: "orders"}))
	wantNotReady(admin.AlterBucket(ctx, &pb.AlterBucketRequest{Name: "orders"}))
	wantNotReady(admin.DropBucket(ctx, &pb.DropBucketRequest{Name: "orders"}))
	wantNotReady(admin.RestoreBucket(ctx, &pb.RestoreBucketRequest{To: "orders", Cancel: true}))
	wantNotReady(admin.StageChanges(ctx, &pb.StageChangesRequest{Changes: []*pb.RingChange{{Bucket: "orders"}}}))
	wantNotReady(admin.PlanChanges(ctx, &pb.PlanChangesRequest{}))
	wantNotReady(indexes.ListIndexes(ctx, &pb.ListIndexesRequest{Bucket: "known"}))
	wantNotReady(indexes.QueryIndex(ctx, &pb.QueryIndexRequest{Bucket: "known", Index: "step"}))
}

// dialLastNode refuses connections to all other nodes.
func (l *lifecycle) dialLastNode(ctx context.Context, addr string) (net.Conn, error) {
	if addr != l.cli.cluster.Nodes[lastNode].Addr {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	return l.cli.cluster.DialDirect(ctx, addr)
}

// callLastNode sends a request to the API port, and returns the response's status and body.
func (l *lifecycle) callLastNode(method, path, dynamoDBOperation, body string) string {
	cluster := l.cli.cluster
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, addr string) (net.Conn, error) { return cluster.Dial(ctx, addr) },
	}
	request, err := http.NewRequest(method, "http://"+cluster.Nodes[lastNode].Real().Addrs().API+path, strings.NewReader(body))
	l.must(request, err)
	if dynamoDBOperation != "" {
		request.Header.Set("X-Amz-Target", "DynamoDB_20120810."+dynamoDBOperation)
	}
	response, err := transport.RoundTrip(request)
	l.must(response, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	l.must(text, err)
	return response.Status + " " + string(text)
}
