package chaos

import (
	"context"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/lines"
	"github.com/starling-db/starling/test/workload"
)

// rereadLinearizable repeats the final reads of linearizable items after anti-entropy. A write
// with an unknown outcome may have reached only one owner. A quorum read can miss such a write, and
// anti-entropy can make it take effect afterward, which linearizability allows.
func rereadLinearizable(ctx context.Context, cl *client.Client, run *history.Run) error {
	var again history.Run
	again.Ops, _ = lines.SplitOpsByBucket(run.Ops)
	if err := workload.ReadFinalStates(ctx, cl, &again, client.R(client.Quorum)); err != nil {
		return err
	}
	if !replaceFinalReads(run, again.Finals) {
		return nil
	}
	return awaitConvergence(ctx, cl) // the reads may have run Paxos rounds
}

// replaceFinalReads replaces the final reads that differ from those in later, and reports whether
// there were any. It appends each replaced read to the history, so that the checkers still
// validate it.
func replaceFinalReads(run *history.Run, later []history.FinalState) (replaced bool) {
	read := history.Op{Kind: history.Read, Outcome: history.Done, Attempts: 1, Quorum: 2, Strict: true}
	for _, op := range run.Ops {
		read.Index, read.Session = max(read.Index, op.Index+1), max(read.Session, op.Session+1)
		read.End = max(read.End, op.End)
	}
	sameWrite := func(a, b history.Version) bool { return a.Write == b.Write }
	for _, l := range later {
		i := slices.IndexFunc(run.Finals, func(f history.FinalState) bool { return f.Key == l.Key })
		if i < 0 || slices.EqualFunc(run.Finals[i].Read, l.Read, sameWrite) {
			continue
		}
		read.Key, read.Versions, read.Start, read.End = l.Key, run.Finals[i].Read, read.End+1, read.End+2
		run.Ops, run.Finals[i].Read, replaced = append(run.Ops, read), l.Read, true
		read.Index++
	}
	return replaced
}
