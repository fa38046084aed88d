package backupcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/maintenance"
)

// TestShowPrunePlans checks the output of prune for three clusters, two of which have the same name.
func TestShowPrunePlans(t *testing.T) {
	at := func(hour int) time.Time { return time.Date(2026, 5, 4, hour, 0, 0, 0, time.UTC) }
	object := func(kind archive.Kind, number uint64, from, to int) maintenance.Object {
		return maintenance.Object{
			Size: 1 << 20, Name: archive.Name{
				Kind: kind, SeqNum: number, From: archive.BoundaryBefore(at(from)), End: archive.BoundaryBefore(at(to)),
			},
		}
	}
	plans := []*maintenance.PrunePlan{
		{
			Cluster: "1f", ClusterName: "shop", NumRetained: 3, RetainedFrom: archive.BoundaryBefore(at(8)),
			LatestRestorable:    archive.BoundaryBefore(at(9)),
			UnneededFullBackups: []maintenance.Object{object(archive.KindFullBackup, 1, 1, 2)},
			UnneededLogs: []maintenance.Object{object(archive.KindLog, 1, 1, 2),
				object(archive.KindLog, 2, 2, 4)},
		},
		{Cluster: "2f", BlockedReason: "there is no full backup yet, so all log segments are needed"},
		{Cluster: "3f", ClusterName: "shop", NumRetained: 5},
	}
	for output, want := range map[cmdenv.Format]string{
		cmdenv.Table: `CLUSTER  CLUSTER ID  EXPIRED       OBJECTS     SIZE  FROM                  TO
shop     1f          full backups        1  1.0 MiB  2026-05-04T01:00:00Z  2026-05-04T02:00:00Z
shop     1f          log segments        2  2.0 MiB  2026-05-04T01:00:00Z  2026-05-04T04:00:00Z
Cluster shop (1f): nothing was deleted. With --apply, the command would delete 3 objects and retain the other 3. Afterward, all restorable times since 2026-05-04T08:00:00Z would remain.
Cluster 2f: nothing can be deleted: there is no full backup yet, so all log segments are needed.
Cluster shop (3f): nothing to prune (the archive still needs 5 objects).
`,
		cmdenv.Raw: `1f/base/00000000000000000000000000000000/0000000000000000/0000000001-20260504T010000Z-20260504T020000Z
1f/log/00000000000000000000000000000000/0000000000000000/0000000001-20260504T010000Z-20260504T020000Z
1f/log/00000000000000000000000000000000/0000000000000000/0000000002-20260504T020000Z-20260504T040000Z
Cluster shop (1f): `,
	} {
		var out strings.Builder
		env := cmdenv.New(cmdenv.Streams{Out: &out, Err: &out})
		env.Output = output
		if err := showPrunePlans(env, plans, false); err != nil || !strings.HasPrefix(out.String(), want) {
			t.Errorf("%s:\n%s\nwant\n%s", output, out.String(), want)
		}
	}
}
