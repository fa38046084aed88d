package coordinator

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator/quorum"
)

// collect asks R candidates of each side, and others for those that fail or are late. One of those that answer must be an
// owner, of each side: fallbacks hold only what they took in somebody's stead, and can't tell what else there is. That
// is the rule by which a get says that there is nothing, so that is how each answer is put to its tally: what replicas
// have in common is that they said what they have, and what differs is settled item by item.
func (r *rangeRun) collect(ctx context.Context) ([]rangeAnswer, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r.asking, r.answers = ctx, make(chan rangeAnswer, len(r.list))
	r.ask(r.tally.Start(), false)
	hedge := time.NewTimer(r.patience(r.waiting[0]))
	defer hedge.Stop()
	for {
		switch r.tally.Verdict() {
		case quorum.Agreed:
			return r.got, nil
		case quorum.ReadLost:
			return nil, r.failed(ctx.Err())
		}
		if r.abort != nil {
			return nil, r.failed(nil)
		}
		select {
		case a := <-r.answers:
			actions := r.take(a)
			if len(actions) > 0 && len(r.waiting) == 0 { // the timer has run out, or runs for a place that has answered
				hedge.Reset(r.patience(actions[0].Place))
			}
			r.ask(actions, false)
		case <-hedge.C:
			if len(r.waiting) > 0 && r.c.Waits(ctx) {
				hedge.Reset(r.patience(r.waiting[0]))
			} else if last := r.late(); last >= 0 {
				hedge.Reset(r.patience(last))
			}
		case <-ctx.Done():
			return nil, r.failed(ctx.Err())
		case <-r.c.closing.Done():
			return nil, ErrClosed
		}
	}
}

// patience is how long a place has until it is late.
func (r *rangeRun) patience(place int) time.Duration {
	id := r.list[place].node
	return r.c.Hedge(id) + r.c.travel(r.pl.epoch, id)
}

// ask sends the request to the places of the actions. Each is asked for everything, whatever a get would do.
func (r *rangeRun) ask(actions []quorum.Action, hedged bool) {
	for _, a := range actions {
		to := r.list[a.Place]
		handle := r.record.asked(mark{place: uint8(a.Place), action: ranges, hedged: hedged})
		r.waiting = append(r.waiting, a.Place)
		r.c.linger(func() {
			reply, err := r.c.Replicas.Range(r.asking, to.node, r.request())
			r.answers <- rangeAnswer{a.Place, handle, reply, err}
		})
	}
}

// take tells the tally of an answer, and returns whom to ask next.
func (r *rangeRun) take(a rangeAnswer) []quorum.Action {
	if a.err == nil && !a.reply.Exhausted && len(a.reply.Items) == 0 {
		a.err = errNothing
	}
	r.waiting = slices.DeleteFunc(r.waiting, func(place int) bool { return place == a.place })
	if a.err != nil {
		r.causes = append(r.causes, Cause{r.list[a.place].node.String(), a.err})
		r.record.answered(a.handle, len(r.causes))
		if abort, ok := errors.AsType[*AbortError](a.err); ok {
			r.abort = abort.Err
			return nil
		}
		return r.tally.Fail(a.place)
	}
	r.record.answered(a.handle, 0)
	r.got = append(r.got, a)
	if a.reply.Incomplete {
		r.tally.Incomplete(a.place)
	}
	return r.tally.Replied(a.place, true, causal.Digest{})
}

// late has somebody asked beside the first place that is not known to be late yet and can be helped so. It returns the
// last one asked, -1 if there is nobody left.
func (r *rangeRun) late() int {
	for len(r.waiting) > 0 {
		place := r.waiting[0]
		r.waiting = r.waiting[1:]
		if actions := r.tally.Slow(place); len(actions) > 0 {
			r.c.Events.Hedge()
			r.ask(actions, true)
			return actions[len(actions)-1].Place
		}
	}
	return -1
}

func (r *rangeRun) failed(cause error) error {
	if r.abort != nil {
		return r.abort
	}
	kind := ErrTooFew
	if r.tally.Unattested() {
		kind = ErrNoOwner
	}
	return r.pl.missed("range", kind, r.tally, r.causes, cause)
}
