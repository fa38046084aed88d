package frames

import "testing"

// Get returns a buffer of the requested length, even if it was last used with a shorter one.
func TestBufferPool(t *testing.T) {
	var p bufferPool
	for _, test := range []struct{ length, capacity int }{
		{0, 1 << 10}, {1, 1 << 10}, {1 << 10, 1 << 10}, {1<<10 + 1, 2 << 10},
		{1 << 20, 1 << 20}, {1<<20 + 1, 1<<20 + 1},
	} {
		b := p.Get(test.length)
		if len(*b) != test.length || cap(*b) != test.capacity {
			t.Errorf("Get(%d) returned length %d, capacity %d", test.length, len(*b), cap(*b))
		}
		p.Put(b)
	}
	short := p.Get(3000)
	p.Put(short)
	if b := p.Get(4096); len(*b) != 4096 {
		t.Errorf("got %d bytes of 4096", len(*b))
	}
	odd := make([]byte, 3000)
	p.Put(&odd) // a foreign buffer must not be returned for a 4096-byte request
	for range 3 {
		if b := p.Get(4096); cap(*b) != 4096 {
			t.Errorf("got capacity %d", cap(*b))
		}
	}
}
