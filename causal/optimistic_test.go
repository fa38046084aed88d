package causal

import (
	"testing"
	"time"
)

// mintAt returns s after writer a has made write n at the Unix time n, in milliseconds.
func mintAt(s State, a Actor, n int, basis Basis, context Past) State {
	s, _ = Mint(Siblings, s, a, NewHLC(int64(n), 1), Write{RequestID: testRequestID(n), Basis: basis, Context: context})
	return s
}

func setAt(s State, a Actor, n int) State { return mintAt(s, a, n, StoredState, Past{}) }

func TestConfirms(t *testing.T) {
	stored, missed := mintAt(State{}, 2, 10, GivenContext, Past{}), mintAt(State{}, 3, 11, GivenContext, Past{})
	set := setAt(stored, 1, 20)
	inherited := stateOf(stored.Versions[0])
	inherited.Versions[0].Past = missed.Context()
	otherAttempt, _ := Mint(Siblings, missed, 2, NewHLC(20, 0), Write{RequestID: testRequestID(20), Context: missed.Context()})
	purged := set
	purged.Floor, purged.PurgeLevel = NewHLC(12, 0), NewHLC(12, 0)
	for name, c := range map[string]struct {
		held, written State
		want          bool
	}{
		"nothing":                        {State{}, set, true},
		"the replaced version":           {stored, set, true},
		"the set":                        {set, set, true},
		"its successor":                  {setAt(set, 1, 21), set, true},
		"a successor that replaced more": {setAt(Merge(Siblings, set, missed), 1, 21), set, false},
		"a successor of another writer":  {setAt(set, 2, 21), set, false},
		"another version":                {missed, set, false},
		"another attempt":                {otherAttempt, set, false},
		"an inherited history":           {inherited, set, false},
		"a purged history":               {inherited, purged, true},
		"a write that has read":          {stored, mintAt(stored, 1, 20, MajorityRead, stored.Context()), false},
	} {
		if got := c.held.Confirms(c.written); got != c.want {
			t.Errorf("a replica that holds %s: confirms %t, want %t", name, got, c.want)
		}
	}
}

func TestInvitesOptimism(t *testing.T) {
	item := setAt(setAt(State{}, 2, 100), 1, 200)
	if item.InvitesOptimism(1, NewHLC(1099, 0)) || !item.InvitesOptimism(1, NewHLC(1100, 0)) || item.InvitesOptimism(2, NewHLC(1100, 0)) {
		t.Error("want sets to read first for exactly a second after another writer's write")
	}
	for n := range maxOptimisticMarks {
		item = item.WithMarks(testRequestID(n + 1))
	}
	if item.InvitesOptimism(1, NewHLC(5000, 0)) {
		t.Error("an item with many marks invites optimism")
	}
}

// A hot item forgets the request ID of a set before its completion begins.
func TestCompletionOfForgottenSet(t *testing.T) {
	old, hot := mintAt(State{}, 2, 10, GivenContext, Past{}), setAt(State{}, 1, 2000)
	id, stored := testRequestID(2000), hot.Versions[0].Dot
	for n := 2001; n < 2200; n++ {
		hot = setAt(hot, 1, n)
	}
	item := Merge(Siblings, old, hot)
	if _, known := item.FindRequest(id); known || !item.MayBeUnconfirmed(id) {
		t.Fatalf("want a forgotten, unconfirmed set in %s", describeState(item))
	}
	for _, c := range []Completion{{Read: item.Context()}, {Read: item.Context(), Stored: stored}} {
		missed, err := c.Missed(item, id, 500*time.Millisecond)
		if err != nil {
			t.Fatal(err)
		}
		completed, _ := c.Complete(item, missed, 1, NewHLC(2300, 0), Write{RequestID: id})
		if requireVersions(t, Merge(Siblings, completed, old), 2199); completed.MaxHLC().Millis() != 2300 {
			t.Errorf("the item was last changed at %v, want the time of the completion", completed.MaxHLC())
		}
	}

	// If the set's client has a slow clock, such a version may have been acknowledged before the set began.
	other := stateOf(makeVersion(2, uint64(NewHLC(2250, 0)), 2250, Past{}.withVectorEntry(evictionHorizonActor, NewHLC(2100, 0))))
	item = Merge(Siblings, other, hot)
	if missed, err := (&Completion{Read: item.Context(), IsProven: true}).Missed(item, id, 500*time.Millisecond); err != ErrCompletionBlocked {
		t.Errorf("a retry cannot tell which version has replaced the set, but got %v, %v", missed, err)
	}
}

func TestCompletionKeepsExpiration(t *testing.T) {
	w := Write{RequestID: testRequestID(2000), Basis: StoredState, TTL: time.Minute}
	item, first := Mint(Siblings, State{}, 1, NewHLC(2000, 1), w)
	item = Merge(Siblings, item, mintAt(State{}, 2, 10, GivenContext, Past{}))
	c := Completion{Read: item.Context()}
	missed, _ := c.Missed(item, w.RequestID, 500*time.Millisecond)
	w.Basis = MajorityRead
	item, second := c.Complete(item, missed, 1, NewHLC(9000, 0), w)
	if requireVersions(t, item, 2000); second.ExpiresAt.Millis() != first.ExpiresAt.Millis() || item.MayBeUnconfirmed(w.RequestID) {
		t.Errorf("the completion is %+v, want a complete version that expires at %v", second, first.ExpiresAt)
	}
}

// A version that only its request ID can replace stays replaced if that history is passed on.
func TestPinnedRequestIDIsInherited(t *testing.T) {
	heir := mintAt(State{}, 1, 10, GivenContext, Past{})
	both := mintAt(heir, 1, 11, GivenContext, Past{})
	extended := stateOf(heir.Versions[0]).WithMarks(testRequestID(1))
	extended.Versions[0].Past = both.historyReplacingUnread(0, NewPast(nil, []RequestID{testRequestID(11)}))
	requireVersions(t, mergeAll(Siblings, setAt(heir, 2, 20), extended, both), 20)
}

func TestHeirTakesOverRecentVersions(t *testing.T) {
	const offset = 500 * time.Millisecond
	set := setAt(State{}, 1, 2000)
	id, heir := testRequestID(2000), mintAt(set, 1, 2001, GivenContext, set.Context())
	first := Completion{IsProven: true, Stored: set.Versions[0].Dot, StoredAt: NewHLC(2010, 0)}
	patient, retry := first, Completion{IsProven: true}
	patient.HasWaited = true
	for name, c := range map[string]struct {
		Completion
		sibling   int
		basis     Basis
		numMissed int
		err       error
	}{
		"an old put":                     {retry, 900, GivenContext, 1, nil},
		"a set that has read":            {retry, 2005, MajorityRead, 1, nil},
		"a put, on a retry":              {retry, 2005, GivenContext, 0, ErrCompletionBlocked},
		"a much later put, on a retry":   {retry, 3001, GivenContext, 0, nil},
		"a put":                          {first, 2005, GivenContext, 1, nil},
		"a put after the first write":    {first, 2011, GivenContext, 0, nil},
		"an optimistic set":              {first, 2005, StoredState, 0, ErrCompletionBlocked},
		"an optimistic set after a wait": {patient, 2005, StoredState, 1, nil},
	} {
		item := Merge(Siblings, heir, mintAt(State{}, 2, c.sibling, c.basis, Past{}))
		c.Read = item.Context()
		missed, err := c.Missed(item, id, offset)
		if len(missed) != c.numMissed || err != c.err {
			t.Errorf("%s: missed %v, %v; want %d, %v", name, missed, err, c.numMissed, c.err)
		}
		if c.basis == StoredState && err == nil { // it may have begun after the heir, so it must not succeed
			item, _ = c.Complete(item, missed, 1, NewHLC(2200, 0), Write{RequestID: id})
			if _, err := (&Completion{Read: item.Context(), IsProven: true}).Missed(item, testRequestID(c.sibling), offset); err == nil {
				t.Errorf("%s: its own completion succeeds after it was displaced", name)
			}
		}
	}
}
