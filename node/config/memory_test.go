package config

import "testing"

func TestMemoryBudget(t *testing.T) {
	const mib = 1 << 20
	for limit, want := range map[Bytes]MemoryBudget{
		0: {
			LargeRequests: 256 * mib, Receiving: 256 * mib, StreamWindow: 4 * mib, SessionReplies: 256 * mib,
			PeerRequests: 512 * mib, PeerQueue: 128 * mib, PeerReplies: 128 * mib,
		},
		1024 * mib: {
			Limit: 1024 * mib, GoLimit: 858_993_460,
			LargeRequests: 144 * mib, Receiving: 72 * mib, StreamWindow: mib, SessionReplies: 48 * mib,
			PeerRequests: 90 * mib, PeerQueue: 72 * mib, PeerReplies: 54 * mib,
			WaitingRequests: 64, SmallRequests: 18 * mib, Forwarded: 36 * mib, RecordLoads: 36 * mib,
		},
	} {
		if got := Default().MemoryBudget(limit); got != want {
			t.Errorf("limit %s:\n got %+v\nwant %+v", limit, got, want)
		}
	}
}

// For any limit, the bounds stay usable and do not exceed those without a limit. From 1 GiB, they fit
// below the soft limit together with the caches, except for up to 64 MiB that the minimums add.
func TestMemoryBudgetInvariants(t *testing.T) {
	c := Default()
	unlimited := c.MemoryBudget(0)
	for limit := Bytes(1); limit < 1<<61; limit += limit/7 + 1 {
		b := c.MemoryBudget(limit)
		total := c.HeapTarget() + b.SmallRequests + b.Forwarded + b.RecordLoads +
			Bytes(b.WaitingRequests)*b.StreamWindow
		for name, v := range map[string]struct{ least, got, most Bytes }{
			"LargeRequests":  {4 << 20, b.LargeRequests, unlimited.LargeRequests},
			"Receiving":      {2 << 20, b.Receiving, unlimited.Receiving},
			"SessionReplies": {48 << 20, b.SessionReplies, unlimited.SessionReplies},
			"PeerRequests":   {c.MaxStateBytes, b.PeerRequests, unlimited.PeerRequests},
			"PeerQueue":      {c.MaxStateBytes, b.PeerQueue, unlimited.PeerQueue},
			"PeerReplies":    {c.MaxStateBytes, b.PeerReplies, unlimited.PeerReplies},
		} {
			if total += v.got; v.got < v.least || v.got > v.most {
				t.Errorf("limit %s: %s is %s, want %s to %s", limit, name, v.got, v.least, v.most)
			}
		}
		if b.SmallRequests < 8<<20 || b.WaitingRequests < 64 || b.StreamWindow < 256<<10 || b.GoLimit > limit {
			t.Errorf("limit %s: unusable budget %+v", limit, b)
		}
		if limit >= 1<<30 && (total > b.GoLimit+64<<20 || b.Shortfall > 0) {
			t.Errorf("limit %s: the bounds total %s and the shortfall is %s", limit, total, b.Shortfall)
		}
	}
}

func TestMemoryBudgetShortfall(t *testing.T) {
	c := Default()
	c.CacheBytes = 1000 << 20
	// The caches and memtables need 1184 MiB and a large write 128 MiB, but the soft limit is 800 MiB.
	if got := c.MemoryBudget(1000 << 20).Shortfall; got != 512<<20 {
		t.Errorf("the shortfall is %s, want 512MiB", got)
	}
}

// The bounds give up the memory that the Merkle leaves take, apart from rounding and minimums.
func TestMemoryBudgetCountsLeaves(t *testing.T) {
	const limit, leaves = 1 << 30, 140 << 20
	c := Default()
	total := func(b MemoryBudget) Bytes {
		return b.LargeRequests + b.Receiving + b.Forwarded + b.SmallRequests + b.RecordLoads +
			b.PeerRequests + b.PeerQueue + b.PeerReplies
	}
	for atStartup, want := range map[Bytes]Bytes{0: leaves, leaves: leaves * 3 / 4} {
		if got := total(c.MemoryBudget(limit)) - total(c.MemoryBudgetWithLeaves(limit, atStartup, leaves)); got < want {
			t.Errorf("with %s at startup, the bounds fell by %s, want at least %s", atStartup, got, want)
		}
	}
	if got := c.MemoryBudgetWithLeaves(1000<<20, 0, 500<<20).Shortfall; got != 44<<20 {
		t.Errorf("the shortfall is %s, want 44MiB", got)
	}
}
