package cli

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/test/memcluster"
)

const numSessions = 20

// lostSessions is a cluster with backups that has evacuated the only datacenter of the bucket "sessions".
type lostSessions struct {
	*lifecycle
	dir  string
	disk vfs.FS // of n1, the survivor
	// created precedes the writes to the bucket, and written follows them.
	created, written string
	restore          []string // the printed commands
}

func withLostSessions(t *testing.T, test func(*lostSessions)) {
	s := scenario{dir: t.TempDir()}
	useArchive := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		l := &lostSessions{lifecycle: &lifecycle{T: t, useArchive: useArchive}, dir: s.dir, disk: vfs.NewMem()}
		l.cli.cluster = memcluster.StartWithOptions(t, func(o *node.Options) {
			l.nodeOptions("first")(o)
			if o.Config.Name == "n1" {
				o.FS = l.disk
			}
		}, "eu/a", "us/a", "us/b")
		l.cli.mustRunLines(t, "bucket create sessions -n us=2", "bucket create local -n eu=1", "backup enable", "backup now")
		l.created = separatingSecond()
		for i := range numSessions {
			l.command("set", fmt.Sprint("k", i), "v", "-b", "sessions")
		}
		l.written = separatingSecond()
		l.command("backup", "now")
		l.loseNodes(2, 3)
		l.restore = l.cli.evacuationReport(t, evacuateUS).Restore
		if len(l.restore) != 1 {
			t.Fatalf("the evacuation printed the commands %q", l.restore)
		}
		time.Sleep(10 * time.Second)
		test(l)
	})
}

type crossedLoss struct {
	Loss      string
	Omits     bool   `json:"omits_lost_writes"`
	Includes  bool   `json:"includes_lost_writes"`
	RestoreAt string `json:"restore_at"`
}

// crossedLosses runs a restore or an undo, and returns the losses in its JSON output.
func (l *lostSessions) crossedLosses(line string) []crossedLoss {
	l.Helper()
	var out struct {
		Losses   []crossedLoss
		Warnings []string
	}
	l.must(nil, json.Unmarshal([]byte(l.command(strings.Fields(line+" -o json")...)), &out))
	l.want("warnings of "+line, len(out.Warnings), len(out.Losses))
	return out.Losses
}

// restoreTime returns the time of the printed command in the format of JSON.
func (l *lostSessions) restoreTime() string {
	words := strings.Fields(l.restore[0])
	return strings.Replace(words[slices.Index(words, "--at")+1], "Z", ".000Z", 1)
}

func (l *lostSessions) wantItems(bucket string, want int) {
	l.Helper()
	l.want("items in "+bucket, len(strings.Fields(l.command("export", bucket, "-o", "raw"))), want)
}

func (l *lostSessions) backUpNow() {
	l.command("backup", "now")
	time.Sleep(10 * time.Second)
}

func TestRestoreAfterEvacuation(t *testing.T) {
	withLostSessions(t, func(l *lostSessions) {
		const latest = "restore sessions --at latest --to preview"
		includes := []crossedLoss{{Loss: "all_items", Includes: true, RestoreAt: l.restoreTime()}}
		omits := []crossedLoss{{Loss: "all_items", Omits: true, RestoreAt: l.restoreTime()}}
		l.want("before the next full backup", l.crossedLosses(latest), includes)
		l.cli.wantLine(l.T, latest, cmdenv.ExitOK, "evacuation of datacenter", "the cluster gave them up")
		l.want("an unaffected bucket", l.crossedLosses("restore local --at latest --to preview"), "[]")
		undo := "undo sessions --from " + l.created + " --to " + l.written
		l.want("undo", l.crossedLosses(undo), []crossedLoss{{"all_items", true, true, l.restoreTime()}})
		l.cli.wantLine(l.T, undo, cmdenv.ExitOK, "Warning: the evacuation")

		l.backUpNow()
		l.want("after the next full backup", l.crossedLosses(latest), omits)
		l.cli.wantLine(l.T, latest, cmdenv.ExitOK, "restore with --at "+strings.Replace(l.restoreTime(), ".000", "", 1))
		from := separatingSecond()
		l.want("a later undo", l.crossedLosses("undo sessions --from "+from+" --to "+separatingSecond()), "[]")
		l.cli.wantLine(l.T, evacuateUS, cmdenv.ExitOK, l.restore[0])
		l.cli.mustRunLines(l.T, l.restore...)
		l.wantItems("sessions", numSessions)
		time.Sleep(time.Minute)
		l.want("after the restore", l.crossedLosses(latest), "[]")

		// The bucket is no longer empty, so the command needs another destination.
		l.cli.mustRunLines(l.T, l.cli.evacuationReport(l.T, evacuateUS).Restore...)
		l.wantItems("sessions-before-loss", numSessions)
	})
}

func TestArchiveKnowsLossWithoutItsCluster(t *testing.T) {
	withLostSessions(t, func(l *lostSessions) {
		l.backUpNow()
		l.replaceCluster()
		l.want("a time before the loss", l.crossedLosses("restore sessions --to preview --at "+l.written),
			[]crossedLoss{{Loss: "all_items", Includes: true, RestoreAt: l.restoreTime()}})
		l.cli.wantLine(l.T, "restore --all --no-users", cmdenv.ExitOK, "lost all items", "this restore lacks them")
		l.cli.mustRunLines(l.T, l.restore...)
		l.wantItems("sessions", numSessions)
	})
}

// The printed command works for the whole retention period, and then fails visibly.
func TestPruneAfterEvacuation(t *testing.T) {
	withLostSessions(t, func(l *lostSessions) {
		archive := filepath.Join(l.dir, "archive")
		prune := func(keep string) {
			l.must(nil, filepath.WalkDir(archive, func(path string, _ fs.DirEntry, _ error) error {
				_ = os.Chtimes(path, time.Unix(1, 0), time.Unix(1, 0)) // a temporary file may be gone
				return nil
			}))
			l.command("backup", "prune", archive, "--key", filepath.Join(l.dir, "key"), "--keep", keep, "--apply")
		}
		l.backUpNow()
		l.cli.stopNodes(1)
		time.Sleep(47 * time.Hour)
		l.cli.cluster.StartNode(l, func(o *node.Options) {
			l.nodeOptions("first")(o)
			o.FS, o.Config.Name, o.Config.Zone = l.disk, "n1", "eu/a"
		})
		time.Sleep(time.Minute)
		l.backUpNow()
		preview := strings.TrimSuffix(strings.TrimPrefix(l.restore[0], "starling "), " --apply")
		prune("2d")
		l.command(strings.Fields(preview + " --to copy --apply")...)
		l.wantItems("copy", numSessions)
		prune("1d")
		l.cli.wantLine(l.T, preview, cmdenv.ExitNotFound)
		l.cli.wantLine(l.T, "restore sessions --at latest --to preview", cmdenv.ExitOK,
			"lost all items", "does not cover the time before the loss")
	})
}
