package cli

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// wantOutput checks that the human-readable output of a command line matches want, but not unwanted.
func (c cli) wantOutput(t *testing.T, line, want, unwanted string) {
	t.Helper()
	c.humanReadable = true
	r := c.run(t, strings.Fields(line)...)
	text := r.out + r.stderr
	if !regexp.MustCompile(want).MatchString(text) || regexp.MustCompile(unwanted).MatchString(text) {
		t.Errorf("%s: want %q and no %q in\n%s", line, want, unwanted, text)
	}
}

func TestUnmeasuredFiguresAreNotZero(t *testing.T) {
	withLifecycle(t, []dataKind{tableKind}, func(l *lifecycle) {
		t, c := l.T, l.cli
		c.stdin = `{"id":"a"}`
		c.mustRunLines(t, "bucket create latest --conflict lww", "bucket create all")
		for _, bucket := range []string{"latest", "all"} {
			c.mustRun(t, "import", bucket, "-", "--format", "jsonl", "--partition-key", "id")
		}
		c.wantOutput(t, "import latest - --format jsonl --partition-key id", "Imported 1 row", "replaced")
		c.wantOutput(t, "import all - --format jsonl --partition-key id", "1 replaced", "0 replaced")

		unfinished := client.Drill{
			Began: time.Now(), Problems: []string{"the drill did not finish"}, Restore: &client.RestoreDrill{Bucket: "all"},
		}
		l.must(nil, l.client.RecordDrill(l.Context(), unfinished))
		c.wantOutput(t, "drill list", `restore all +- +- +- `, `\b0s|0 B`)
		time.Sleep(15 * time.Minute) // until the nodes have reloaded the reports
		c.wantOutput(t, "backup status", `drill +failed`, `restored in`)

		c.wantOutput(t, "status", `(?m) 0$`, "hints stored")
		c.wantOutput(t, "status --local", "hints stored on", `(?m) 0$`)

		c.cluster.InterceptReplies(func(_ context.Context, _ string, reply any) error {
			switch r := reply.(type) {
			case *pb.DescribeArchiveResponse: // as if no node had reported yet
				for _, n := range r.GetNodes() {
					n.UntilMs, n.WaitingBytes = 0, 0
				}
			case *pb.DescribeRingResponse: // as if streaming had just begun
				r.Members[0].Progress = &pb.MoveProgress{Ranges: 4}
			}
			return nil
		})
		c.wantOutput(t, "backup status", `n1 +- +-`, "0 B")
		c.wantOutput(t, "cluster status", "4 ranges\n", "about 0 B")
		c.cluster.InterceptReplies(nil)

		c.cluster.Nodes[1].Stop()
		c.cluster.Nodes[2].Stop()
		time.Sleep(time.Minute)
		c.wantOutput(t, "verify", "no pair of nodes could be compared", "no differences")
	})
}

// Nodes that store no replica of a bucket prove nothing about its size.
func TestBucketSizeIsUnknownWithoutItsOwners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.StartInZones(t, "us/a", "us/b", "eu/a")}
		c.mustRunLines(t, "bucket create placed --replicas eu=1", "set k v -b placed")
		c.wantOutput(t, "bucket show placed", ` 1 +\d+ B`, ` 0 B`)
		c.cluster.Nodes[2].Stop()
		time.Sleep(time.Minute)
		c.wantOutput(t, "bucket show placed", ` - +-\n`, ` 0 B`)
	})
}
