//go:build unix

package compat

import (
	"errors"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/probe"
	"github.com/starling-db/starling/test/proctest"
)

// TestQuotasTopAndHealingInMixedCluster uses these features while n2 runs release 0.4. They must name n2,
// and store nothing that would keep n1 from being downgraded.
func TestQuotasTopAndHealingInMixedCluster(t *testing.T) {
	long.Test(t)
	t.Parallel()
	current, err := proctest.Binary()
	must(t, err)
	earlier, certs := earlierRelease(t, release.Fourth).starling, filepath.Join(t.TempDir(), "certs")
	run := func(args ...string) {
		t.Helper()
		if out, err := exec.CommandContext(t.Context(), earlier, args...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", args, err, out)
		}
	}
	run("cert", "init", "--cluster", "mixed", "--dir", certs)
	tlsConfig, err := client.LoadTLS(certs)
	must(t, err)
	c, _ := proctest.StartWithAPI(t, proctest.Options{
		Name: "mixed", Nodes: 2, Binary: earlier, Args: []string{"--certs", certs, "--api-shutdown-delay", "0"},
	})
	waitReady := func() {
		t.Helper()
		run("health", "--wait", "1m", "--cert-dir", certs, "--addr", strings.Join(probe.ClientAddrs(c.Servers), ","))
	}
	restart := func(node int, binary string) {
		t.Helper()
		c.Terminate(proctest.WaitTimeout, node)
		c.Node(node).Process.Binary = binary
		c.Restart(node)
		waitReady()
	}
	waitReady()
	checkQuotasAreUnsupported(t, c.Client(client.WithTLS(tlsConfig)), "n1", "n2")

	restart(0, current)
	conn, err := grpc.NewClient(c.Node(0).Client, grpc.WithTransportCredentials(credentials.NewTLS(tlsConfig)))
	must(t, err)
	defer conn.Close()
	upgraded, ctx := pb.NewClusterClient(conn), t.Context()
	c.Within(proctest.WaitTimeout, "n1 sees n2", func() bool {
		s, err := upgraded.Status(ctx, &pb.StatusRequest{})
		return err == nil && len(s.GetNodes()) == 2 && !slices.ContainsFunc(s.GetNodes(),
			func(n *pb.NodeStatus) bool { return n.GetLiveness() != pb.Liveness_LIVENESS_ALIVE })
	})
	checkQuotasAreUnsupported(t, c.Client(client.WithTLS(tlsConfig)), "n2")
	errOf := func(_ any, err error) error { return err }
	for call, err := range map[string]error{
		"SetSelfHealing": errOf(upgraded.SetSelfHealing(ctx, &pb.SetSelfHealingRequest{On: new(true)})),
		"SetUserQuota":   errOf(upgraded.SetUserQuota(ctx, &pb.SetUserQuotaRequest{User: "app", BytesPerSecond: new(uint64(1))})),
		"AlterBucket":    errOf(upgraded.AlterBucket(ctx, &pb.AlterBucketRequest{Name: "default", MaxBytes: new(uint64(1))})),
	} {
		t.Logf("%s through n1: %v", call, err)
		if s := status.Convert(err); s.Code() == codes.OK || !strings.Contains(s.Message(), "n2") {
			t.Errorf("%s through n1: got %v, want an error that names n2", call, err)
		}
	}
	// Confirming the defaults needs no support.
	must(t, errOf(upgraded.AlterBucket(ctx, &pb.AlterBucketRequest{Name: "default", MaxBytes: new(uint64)})))
	if top, err := upgraded.Top(ctx, &pb.TopRequest{Largest: true}); err != nil || !slices.Equal(top.GetMissing(), []string{"n2"}) {
		t.Errorf("Top through n1: got %v, %v; want a report that lacks n2", top, err)
	}

	restart(1, earlier) // reads what n1 has sent it
	restart(0, earlier)
	db := c.Client(client.WithTLS(tlsConfig))
	must(t, errOf(db.Put(ctx, "default", client.NewKey("k", ""), []byte("v"), client.W(client.All))))

	restart(0, current) // would see a quota that the old release ignores
	buckets, err := upgraded.ListBuckets(ctx, &pb.ListBucketsRequest{}, grpc.WaitForReady(true))
	if err != nil || slices.ContainsFunc(buckets.GetBuckets(), func(b *pb.Bucket) bool { return b.GetMaxBytes() != 0 }) {
		t.Errorf("a rejected quota was stored: %v, %v", buckets, err)
	}
}

// checkQuotasAreUnsupported checks that setting a quota fails with an error that names only old nodes.
func checkQuotasAreUnsupported(t *testing.T, db *client.Client, old ...string) {
	t.Helper()
	ctx, errOf := t.Context(), func(_ any, err error) error { return err }
	_, _, createErr := db.CreateBucket(ctx, client.Bucket{Name: "limited-" + strings.Join(old, "-"), N: 2, MaxBytes: 1})
	errs := map[string]error{
		"CreateBucket": createErr,
		"AlterBucket":  errOf(db.AlterBucket(ctx, "default", client.BucketChange{MaxBytes: 1})),
		"SetUserQuota": errOf(db.SetUserQuota(ctx, "app", client.UserQuotaChange{BytesPerSecond: 1})),
	}
	if _, err := db.Top(ctx, client.TopScope{}); err != nil || len(old) > 1 { // an upgraded node may answer
		errs["Top"] = err
	}
	for call, err := range errs {
		t.Logf("%s with old nodes %v: %v", call, old, err)
		e, ok := errors.AsType[*client.Error](err)
		if !ok || !e.Is(client.ErrUnsupported) || len(e.NodesToUpgrade()) == 0 ||
			slices.ContainsFunc(e.NodesToUpgrade(), func(node string) bool { return !slices.Contains(old, node) }) {
			t.Errorf("%s with old nodes %v: got %v, want ErrUnsupported with nodes", call, old, err)
		}
	}
}
