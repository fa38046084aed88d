package sessiontoken

import (
	"testing"

	"github.com/starling-db/starling/causal"
)

func TestMayHaveObserved(t *testing.T) {
	listing := func(onMajority bool) Token {
		e := entry{item: itemID{bucket: 1}, dot: causal.Dot{HLC: 20}, storedOnMajority: onMajority}
		return Token{maxObservedHLC: 20, entries: []entry{e}}
	}
	evicted := Token{maxObservedHLC: 20, evictionHorizon: 20}
	for name, c := range map[string]struct {
		token Token
		loss  Loss
		want  bool
	}{
		"listed":                {listing(true), Loss{Bucket: 1, SafeUntil: 19}, true},
		"listed, but old":       {listing(true), Loss{Bucket: 1, SafeUntil: 20}, false},
		"in another bucket":     {listing(true), Loss{Bucket: 2}, false},
		"weak write":            {listing(false), Loss{Bucket: 1, MajoritySurvives: true}, true},
		"strict write":          {listing(true), Loss{Bucket: 1, MajoritySurvives: true}, false},
		"evicted":               {evicted, Loss{Bucket: 2, SafeUntil: 19}, true},
		"evicted, but old":      {evicted, Loss{Bucket: 2, SafeUntil: 20}, false},
		"evicted, on survivors": {evicted, Loss{Bucket: 2, MajoritySurvives: true}, false},
		"horizon of a purge":    {Token{maxObservedHLC: 10, evictionHorizon: 20}, Loss{Bucket: 1, SafeUntil: 10}, false},
	} {
		if got := c.token.MayHaveObserved(c.loss); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
