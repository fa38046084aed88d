package sets

import (
	"slices"

	"github.com/starling-db/starling/causal"
)

// rule is a part of the protocol that a run can omit.
type rule string

const (
	confirmation      rule = "a set needs a confirmation"
	confirmByDot      rule = "request IDs confirm nothing"
	completeOwners    rule = "an owner that may lack data confirms nothing"
	retryCompletes    rule = "a retry completes the set"
	optimismPromised  rule = "an optimistic attempt needs a promise"
	completionProven  rule = "a completion needs a proof"
	heirsYield        rule = "an heir does not replace a write that may be later"
	heirsStay         rule = "a completion does not undo an heir"
	completionsSpread rule = "a completion replicates what it has read"
)

const maxCompletionReads = 4

// attempt is a request on its coordinator.
type attempt struct {
	causal.Write
	node    int
	isSet   bool
	expires int64 // 0 without a promise
	isRetry bool
}

func (w *world) holds(a *attempt) bool { return w.clock(a.node) <= a.expires }

// coordinate reports whether an attempt succeeds.
func (w *world) coordinate(s sleep, a attempt) bool {
	w.stall(s)
	o := &w.owners[a.node]
	switch {
	case !a.isSet:
		ok, _ := w.write(s, &a, causal.State{}, causal.LookupNone)
		return ok
	case a.isRetry || o.hasReceived(a.RequestID) || a.expires == 0 || !w.holds(&a) && w.without != optimismPromised,
		o.incomplete && w.without != completeOwners,
		// Contention is only a reason to expect a completion, so some sets ignore it.
		!o.state.InvitesOptimism(o.actor, causal.NewHLC(w.clock(a.node), 0)) && w.rng.IntN(3) > 0:
		return w.readAndWrite(s, &a, nil)
	}
	first := a.Write
	first.Basis = causal.StoredState
	next, v := causal.Mint(causal.Siblings, o.state, o.actor, w.timestamp(a.node, o.state, &first), first)
	w.logf("  owner %d mints %s optimistically", a.node, w.describe(next))
	o.state, o.received = next, append(o.received, o.state)
	stored, confirmed := w.replicate(s, a.node)
	if w.stats.optimistic++; !stored || confirmed || w.without == confirmation {
		return stored
	}
	a.isRetry = true
	return w.readAndWrite(s, &a, &causal.Completion{Stored: v.Dot, StoredAt: max(o.latest, causal.NewHLC(w.clock(a.node), 0))})
}

// replicate sends an owner's state to the others, and waits for one of them.
func (w *world) replicate(s sleep, from int) (stored, confirmed bool) {
	sent := w.owners[from].state
	type answer struct {
		confirms bool
		clock    causal.HLC
	}
	answers := ask(w, s, []int{(from + 1) % 3, (from + 2) % 3}, 1, func(n int) (answer, bool) {
		o := &w.owners[n]
		confirms := o.state.Confirms(sent)
		if w.merge(n, sent); w.without == confirmByDot {
			confirms = confirms || len(o.state.Versions) == 1 && o.state.Versions[0].Dot == sent.Versions[0].Dot
		}
		// An owner that replaces a lost one has still heard the clocks of the others.
		return answer{confirms && (!o.incomplete || w.without == completeOwners), max(o.latest, w.initialTimestamp)}, true
	})
	if answers == nil {
		return false, false
	}
	w.owners[from].latest = max(w.owners[from].latest, answers[0].clock)
	return true, answers[0].confirms
}

// readAndWrite runs a set that reads first. completion is nil unless the attempt is known to need one.
func (w *world) readAndWrite(s sleep, a *attempt, completion *causal.Completion) bool {
	for range maxCompletionReads {
		state, ok := w.read(s, 2)
		if !ok {
			return false
		}
		w.stall(s)
		read, isProven := state, w.holds(a)
		_, found := state.FindRequest(a.RequestID)
		if !found && !isProven && state.ChangedSince(a.RequestID.Millis()-2*offset) {
			var other causal.State
			if other, found, ok = w.lookUp(s, 2, a.RequestID, false); !ok {
				return false
			} else if found {
				state, a.isRetry = causal.Merge(causal.Siblings, state, other), true
			}
		}
		a.Basis, a.Context = causal.MajorityRead, state.OverwriteContext(a.RequestID)
		if completion == nil && found {
			completion = new(causal.Completion)
		}
		base := causal.State{}
		if a.Completion = completion; completion != nil {
			completion.Read, completion.IsProven = read.Context(), isProven || !found || w.without == completionProven
			base = state
		}
		if ok, err := w.write(s, a, base, causal.LookupNone); err == nil {
			return ok
		}
		if completion == nil {
			completion = new(causal.Completion)
		}
		s(10)
		completion.HasWaited = w.rng.IntN(2) == 0
	}
	w.stats.blocked++
	return false
}

// write stores a version unless the attempt is a duplicate, and replicates the item.
func (w *world) write(s sleep, a *attempt, base causal.State, lookup causal.Lookup) (bool, error) {
	w.stall(s)
	o := &w.owners[a.node]
	state := causal.Merge(causal.Siblings, o.state, base)
	own, known := state.FindRequest(a.RequestID)
	known = known || lookup == causal.LookupApplied || o.hasReceived(a.RequestID)
	hasLookup := lookup != causal.LookupNone
	var missed []causal.Version
	if known && a.isSet && (w.without != retryCompletes || a.Completion != nil && a.Completion.Stored != causal.Dot{}) {
		var err error
		if missed, err = w.missed(a, state); err != nil {
			return false, err
		}
	}
	if !hasLookup && (!known && a.isRetry || own != nil && missed != nil) {
		other, found, ok := w.lookUp(s, 2, a.RequestID, true)
		if lookup = causal.LookupUnseen; !ok {
			return false, nil
		} else if found {
			lookup = causal.LookupApplied
		}
		return w.write(s, a, causal.Merge(causal.Siblings, base, other), lookup)
	}
	switch {
	case !known || missed != nil && w.without == heirsStay:
		write := a.Write
		if known {
			write.Context = write.Completion.Read
		}
		if hasLookup || known {
			state = state.WithMarks(a.RequestID)
		}
		state, _ = causal.Mint(causal.Siblings, state, o.actor, w.timestamp(a.node, state, &write), write)
		w.logf("  owner %d mints %s", a.node, w.describe(state))
	case missed != nil:
		if w.stats.completions++; own == nil {
			w.stats.inherited++
			if a.Completion.StoredAt != 0 {
				w.takenOver = append(w.takenOver, missed...)
			}
		}
		state, _ = a.Completion.Complete(state, missed, o.actor, w.timestamp(a.node, state, &a.Write), a.Write)
		w.logf("  owner %d completes a set: %s replaces %s", a.node, w.describe(state), w.describe(causal.State{Versions: missed}))
	case a.Completion != nil && a.Completion.Stored != causal.Dot{} && w.without == completionsSpread:
		return true, nil
	}
	o.state, o.received, o.latest = state, append(o.received, o.state, base), max(o.latest, state.MaxHLC())
	stored, _ := w.replicate(s, a.node)
	return stored, nil
}

func (w *world) missed(a *attempt, state causal.State) ([]causal.Version, error) {
	if a.Completion == nil {
		if state.MayBeUnconfirmed(a.RequestID) {
			return nil, causal.ErrReadFirst
		}
		return nil, nil
	}
	missed, err := a.Completion.Missed(state, a.RequestID, maxOffset)
	if err != nil && a.Completion.IsProven && w.without == heirsYield {
		return slices.DeleteFunc(slices.Clone(state.Versions), func(v causal.Version) bool {
			return v.Past.HasRequestID(a.RequestID) || !a.Completion.Read.Covers(v.Dot)
		}), nil
	}
	return missed, err
}
