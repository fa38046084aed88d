package sim

import (
	"context"
	"time"

	"github.com/starling-db/starling/test/check/datatypes"
)

// openDataTypes prepares the workload on counters and sets.
func (r *run) openDataTypes() (err error) {
	o := datatypes.Options{
		Dial: r.c.dialClient, Seed: r.plan.Seed, ThinkTime: 200 * time.Millisecond,
		FrequentDeletes: r.plan.FrequentCounterDeletes, Coverage: r.coverage, HadWrongClocks: r.hadWrongClocks,
	}
	for _, m := range r.c.members {
		o.Addrs = append(o.Addrs, m.cfg.ClientAddr)
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	r.dataTypes, err = datatypes.Open(ctx, o)
	return err
}

// runDataTypes runs the workload until ctx ends. A workload with frequent deletes pauses with the
// other clients, so that its counters are purged.
func (r *run) runDataTypes(ctx context.Context) {
	if r.plan.ClientPause > 0 && r.plan.FrequentCounterDeletes {
		active, cancel := context.WithTimeout(ctx, clientPauseStart)
		defer cancel()
		r.dataTypes.Run(active)
		_ = sleep(ctx, time.Until(r.log.start.Add(clientPauseStart+r.plan.ClientPause))) // Run returns if ctx has ended
	}
	r.dataTypes.Run(ctx)
}

// checkDataTypes checks the counters and sets, if the plan has any, and closes their clients.
func (r *run) checkDataTypes() {
	if r.dataTypes == nil {
		return
	}
	defer r.dataTypes.Close()
	violations, acknowledged := r.dataTypes.Check(context.Background(), r.diskLossTimes())
	r.report(violations...)
	if acknowledged == 0 {
		r.addViolation("no write to a counter or set was checked")
	}
}
