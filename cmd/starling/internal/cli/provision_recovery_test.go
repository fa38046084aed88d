package cli

import (
	"context"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/node"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/memcluster"
)

// successor is a new cluster whose archive holds a lost one, which had the buckets "carts" and "orders".
type successor struct {
	cli
	archiveDir string
	// isStalled makes the reads of the archive's full backups and log wait.
	isStalled *atomic.Bool
}

func withSuccessor(t *testing.T, test func(*testing.T, successor)) {
	a := newArchiveChoices(t)
	synctest.Test(t, func(t *testing.T) {
		s := successor{archiveDir: a.path("shared"), isStalled: new(atomic.Bool)}
		start := func(name string) cli {
			return cli{cluster: memcluster.StartWithOptions(t, func(o *node.Options) {
				o.Config.Cluster, o.Config.Archive, o.Config.ArchiveKey = name, s.archiveDir, a.path("key")
				o.Config.Partitions, o.OpenArchive = 16, s.openArchive
			}, "default")}
		}
		lost := start("lost")
		// An empty archive is no reason to wait.
		if r := lost.provision(t, "bucket create carts", "bucket create orders"); r.code != cmdenv.ExitOK {
			t.Fatalf("with an empty archive: %+v", r)
		}
		lost.mustRunLines(t, "set ann Oslo -b carts", "set ann 7 -b orders", "backup enable", "backup now")
		time.Sleep(5 * time.Second)
		lost.cluster.Nodes[0].Stop()
		s.cli = start("new")
		test(t, s)
	})
}

func (s successor) openArchive(location string, o store.Options) (*store.Store, error) {
	direct, err := store.Open(location, o)
	if err != nil {
		return nil, err
	}
	return memarchive.Overrides{Read: func(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
		for s.isStalled.Load() && strings.Contains(name, "/") && ctx.Err() == nil {
			time.Sleep(time.Second)
		}
		return direct.Read(ctx, name, from, size)
	}}.Apply(direct), nil
}

// wantProvisionToWait checks that provision creates nothing, and logs each of the texts once.
func (s successor) wantProvisionToWait(t *testing.T, texts ...string) {
	t.Helper()
	r := s.provision(t, "bucket create new", "bucket create orders")
	if r.code != cmdenv.ExitFailed || s.run(t, "bucket", "show", "new").code != cmdenv.ExitNotFound {
		t.Errorf("provision did not wait: %+v", r)
	}
	for _, text := range texts {
		if strings.Count(r.stderr, text) != 1 {
			t.Errorf("want %q once in:\n%s", text, r.stderr)
		}
	}
}

// wantProvisionToContinue checks that a provision command that is waiting succeeds after the given commands.
func (s successor) wantProvisionToContinue(t *testing.T, lines ...string) {
	t.Helper()
	done := make(chan runResult, 1)
	go func() { done <- s.provision(t, "bucket create carts", "bucket create new") }()
	time.Sleep(5 * time.Second)
	s.mustRunLines(t, lines...)
	if r := <-done; r.code != cmdenv.ExitOK {
		t.Errorf("after %q: %+v", lines, r)
	}
	s.mustRun(t, "bucket", "show", "new")
}

func TestProvisionWaitsForRecovery(t *testing.T) {
	remedies := []string{"starling restore --all", "starling backup enable"}
	for name, test := range map[string]func(*testing.T, successor){
		"restore": func(t *testing.T, s successor) {
			s.wantProvisionToWait(t, remedies...)
			s.wantProvisionToContinue(t, "restore --all --apply")
			s.wantLine(t, "get ann -b carts", cmdenv.ExitOK, "Oslo")
		},
		"backup enable": func(t *testing.T, s successor) {
			s.wantProvisionToContinue(t, "backup enable", "backup disable")
		},
		"single buckets": func(t *testing.T, s successor) {
			s.mustRunLines(t, "restore carts --at latest --to preview --apply")
			s.wantProvisionToWait(t, "holds only other clusters")
			s.mustRunLines(t, "restore carts --at latest --to carts --apply")
			s.wantProvisionToWait(t, append(remedies, "buckets left: 1")...)
			s.wantProvisionToContinue(t, "restore orders --at latest --to orders --apply")
		},
		"running restore": func(t *testing.T, s successor) {
			c, err := client.Open(t.Context(), s.cluster.Addrs(), client.DialWith(s.cluster.Dial))
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = c.Close() }()
			if _, err := c.RestoreCluster(t.Context(), client.ClusterRestoreRequest{Apply: true}); err != nil {
				t.Fatal(err)
			}
			s.isStalled.Store(true)
			defer s.isStalled.Store(false)
			s.mustRunLines(t, "backup enable") // that must not end the wait
			s.wantProvisionToWait(t, "a restore is running")
		},
		"node of release 0.8": func(t *testing.T, s successor) {
			s.cluster.InterceptReplies(func(_ context.Context, _ string, reply any) error {
				if r, ok := reply.(*pb.DescribeArchiveResponse); ok {
					r.PendingRecovery = nil
				}
				return nil
			})
			s.wantProvisionToWait(t, "release 0.8")
			s.wantProvisionToContinue(t, "backup enable")
		},
		"unreadable archive": func(t *testing.T, s successor) {
			time.Sleep(10 * time.Second) // the node opens the archive
			if err := os.Rename(s.archiveDir, s.archiveDir+".away"); err != nil {
				t.Fatal(err)
			}
			if err := os.Mkdir(s.archiveDir, 0o700); err != nil { // like a mount point
				t.Fatal(err)
			}
			s.wantProvisionToWait(t, append(remedies, "it is unknown")...)
		},
	} {
		t.Run(name, func(t *testing.T) { withSuccessor(t, test) })
	}
}

// Applications that expect one policy would lose writes under another.
func TestProvisionRejectsOtherConflictPolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 1)}
		c.mustRunLines(t, "bucket create carts --conflict lww")
		for _, line := range []string{"bucket create carts", "bucket create carts --conflict merge"} {
			r := c.provision(t, line, "bucket create after")
			if r.code != cmdenv.ExitPrecondition || !strings.Contains(r.stderr, "it is lww instead of") {
				t.Errorf("%s: %+v", line, r)
			}
		}
		c.wantLine(t, "bucket show after", cmdenv.ExitNotFound)
	})
}
