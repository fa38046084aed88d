package keyring

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

var startTime = time.UnixMilli(1_700_000_000_000)

func keyCreatedAfter(after time.Duration, secret byte) Key {
	return Key{CreatedMs: startTime.Add(after).UnixMilli(), Secret: [SecretSize]byte{secret}}
}

func TestKeyActivation(t *testing.T) {
	const gracePeriod = 5 * time.Minute
	first, second := keyCreatedAfter(0, 1), keyCreatedAfter(time.Hour, 2)
	r := Ring{}.Union(first).Union(second)
	for _, c := range []struct {
		at          time.Duration
		ring        Ring
		inUse       byte
		valid       int
		keyRequired bool
	}{
		{0, nil, 0, 0, false},
		{0, Ring{first}, 0, 1, false},
		{59 * time.Second, Ring{first}, 0, 1, false},
		{time.Minute, Ring{first}, 1, 1, false},
		{6 * time.Minute, Ring{first}, 1, 1, true},
		{time.Hour, r, 1, 2, true},
		{time.Hour + time.Minute, r, 2, 2, true},
		{time.Hour + 6*time.Minute, r, 2, 1, true},
	} {
		now := startTime.Add(c.at)
		k, ok := c.ring.Active(now)
		if k.Secret[0] != c.inUse || ok != (c.inUse > 0) || len(c.ring.AcceptedKeys(now, gracePeriod)) != c.valid ||
			c.ring.KeyRequired(now, gracePeriod) != c.keyRequired {
			t.Errorf("after %v, with %d keys: key %d is active, %d are accepted, key required: %v", c.at, len(c.ring),
				k.Secret[0], len(c.ring.AcceptedKeys(now, gracePeriod)), c.ring.KeyRequired(now, gracePeriod))
		}
	}
}

// TestUnionIsOrderIndependent checks that the merge order does not affect the result, even beyond maxKeys.
func TestUnionIsOrderIndependent(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	var all Ring
	for i := range 2 * maxKeys {
		all = append(all, keyCreatedAfter(time.Duration(rng.IntN(maxKeys))*time.Second, byte(i)))
	}
	want := Ring{}.Union(all...)
	if len(want) != maxKeys || !slices.IsSortedFunc(want, func(a, b Key) int { return int(b.CreatedMs - a.CreatedMs) }) {
		t.Fatalf("%d keys", len(want))
	}
	for range 20 {
		rings := make([]Ring, 3)
		for _, i := range rng.Perm(len(all)) {
			at := rng.IntN(len(rings))
			rings[at] = rings[at].Union(all[i], all[rng.IntN(len(all))])
		}
		if got := rings[2].Union(rings[0]...).Union(rings[1]...); !slices.Equal(got, want) {
			t.Fatal("the result depends on the merge order")
		}
	}
}

func TestDerivedKeysDiffer(t *testing.T) {
	k, err := New(startTime, bytes.NewReader(make([]byte, SecretSize)))
	if err != nil || k.CreatedMs != startTime.UnixMilli() {
		t.Fatal(k, err)
	}
	a, b := k.Derive("a"), k.Derive("b")
	if len(a) != SecretSize || bytes.Equal(a, b) || bytes.Equal(a, k.Secret[:]) || !bytes.Equal(a, k.Derive("a")) {
		t.Errorf("%x and %x", a, b)
	}
	if _, err := New(startTime, bytes.NewReader(nil)); err == nil {
		t.Error("New succeeded with an empty random source")
	}
}
