package integration

import (
	"io/fs"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A first segment that reached back further would make the earlier times inexact.
func TestNewNodesLogStartsWithNode(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		var cfg config.Config
		configure := newArchiveConfigurer(t)
		configure(0, &cfg)
		c := newCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 1, Configure: configure})
		c.setArchiving(true)
		time.Sleep(20 * time.Second)
		created := time.Now()
		c.startSpareNodes(3)
		must(t, c.stageRingChanges(0, c.ringChange(pb.RingChange_KIND_ADD, 3)))
		time.Sleep(5 * time.Second) // a staged node receives the metadata
		c.applyRingChanges(0, c.ringChange(pb.RingChange_KIND_ADD, 3))
		c.put(3, &pb.PutRequest{Key: key("k", ""), Value: []byte("v")})
		time.Sleep(10 * time.Second)
		numLogs := 0
		must(t, fs.WalkDir(os.DirFS(cfg.Archive), ".", func(path string, _ fs.DirEntry, err error) error {
			_, name, _ := strings.Cut(path, "/")
			if n, ok := archive.ParseName(name); ok && n.Kind == archive.KindLog && n.Node == c.Node(3).ID() {
				if numLogs++; n.From < archive.BoundaryBefore(created) {
					t.Errorf("the node was created at %v, but has a log from %v", created, n.From)
				}
			}
			return err
		}))
		if problems := verifyArchive(t, cfg).Problems; len(problems) > 0 || numLogs == 0 {
			t.Errorf("the node has %d log objects, and the archive has the problems %v", numLogs, problems)
		}
		c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "default", To: "restored"})
		c.wantContents(0, "restored", map[string][]string{"k": {"v"}})
	})
}
