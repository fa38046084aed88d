package compression

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"

	"google.golang.org/grpc/mem"

	"github.com/starling-db/starling/internal/transport/frames"
	"github.com/starling-db/starling/test/documents"
)

// receiverFunc implements frames.Receiver.
type receiverFunc func([]byte) error

func (f receiverFunc) Decode(b []byte) error { return f(b) }

var discard = receiverFunc(func([]byte) error { return nil })

// pipe is one direction of a connection.
type pipe struct {
	*Compressor
	*Decompressor
}

func newPipe(c *Coders) pipe { return pipe{c.NewCompressor(), c.NewDecompressor()} }

// compress returns the message for a frame, which it passes to the Compressor in three parts.
func (p pipe) compress(t testing.TB, frame []byte) []byte {
	t.Helper()
	a, b := len(frame)/7, len(frame)/2
	data, err := p.Compress(mem.BufferSlice{
		mem.SliceBuffer(frame[:a]), mem.SliceBuffer(frame[a:b]), mem.SliceBuffer(frame[b:]),
	})
	if err != nil {
		t.Error(err)
	}
	defer data.Free()
	return data.Materialize()
}

// transfer checks that a frame arrives intact and does not grow. It returns the size of the message.
func (p pipe) transfer(t testing.TB, frame []byte) int {
	t.Helper()
	message, intact := p.compress(t, frame), false
	err := p.Decompress(message, len(frame), receiverFunc(func(b []byte) error {
		intact = bytes.Equal(b, frame)
		return nil
	}))
	if err != nil || !intact || len(message) > len(frame) {
		t.Errorf("a frame of %d bytes, sent as %d: intact %t, error %v", len(frame), len(message), intact, err)
	}
	return len(message)
}

func randomBytes(rng *rand.Rand, size int) []byte {
	b := make([]byte, size)
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return b
}

func documentBytes(g *documents.Generator, size int) (b []byte) {
	for len(b) < size {
		b = append(b, g.Next()...)
	}
	return b[:size]
}

// Connections that share coders keep separate histories, whichever frames stay plain.
func TestConnectionsShareCoders(t *testing.T) {
	coders := NewCoders()
	text := documentBytes(documents.New(1), 2<<20)
	sizes := []int{0, 1, 255, 256, 1024, 1025, historyBytes, 64 << 10, 64<<10 + 1, windowBytes + 1, 1<<20 + 1}
	var wg sync.WaitGroup
	for i := range 3 * maxCoders {
		wg.Go(func() {
			rng, p := rand.New(rand.NewPCG(uint64(i), 0)), newPipe(coders)
			for j := range 60 {
				size := rng.IntN(5000)
				if j%10 == 0 {
					size = sizes[(i+j/10)%len(sizes)]
				}
				frame := text[rng.IntN(len(text)-size):][:size]
				switch rng.IntN(6) {
				case 0:
					frame = randomBytes(rng, size)
				case 1:
					frame = make([]byte, size)
				}
				p.transfer(t, frame)
			}
		})
	}
	wg.Wait()
}

// The simulation relies on output that does not depend on an encoder's earlier work.
func TestOutputIsDeterministic(t *testing.T) {
	g, shared := documents.New(1), NewCoders()
	alone, beside, other := newPipe(NewCoders()), newPipe(shared), newPipe(shared)
	for i := range 100 {
		frame := documentBytes(g, []int{400, 3000, 3000, 40_000, 100_000}[i%5])
		other.compress(t, frame[50:])
		if !bytes.Equal(alone.compress(t, frame), beside.compress(t, frame)) {
			t.Fatalf("frame %d differs", i)
		}
	}
}

func TestHistoryShrinksSingleDocuments(t *testing.T) {
	g, coders := documents.New(1), NewCoders()
	p := newPipe(coders)
	var plain, withHistory, without int
	for range 500 {
		doc := g.Next()
		plain += len(doc)
		withHistory += p.transfer(t, doc)
		without += newPipe(coders).transfer(t, doc)
	}
	t.Logf("%d bytes shrink to %d with a history and to %d without", plain, withHistory, without)
	if withHistory > without*9/10 {
		t.Error("the history saves less than a tenth")
	}
}

func TestRandomFramesAreNotTried(t *testing.T) {
	rng, g, coders := rand.New(rand.NewPCG(1, 2)), documents.New(1), NewCoders()
	p := newPipe(coders)
	for range 1000 {
		p.transfer(t, randomBytes(rng, minFrameBytes+rng.IntN(5000)))
	}
	if len(coders.encoders.idle) > 0 || p.Compressor.history != nil {
		t.Error("random frames used an encoder or a history")
	}
	for range 100 {
		p.transfer(t, randomBytes(rng, 2000))
		if doc := g.Next(); p.transfer(t, doc) == len(doc) {
			t.Fatal("a document between random frames stayed plain")
		}
	}
}

// These frames pass the sample, because only the sampled bytes are not random.
func TestBackoff(t *testing.T) {
	const stride, count = 32, 5000
	rng, p := rand.New(rand.NewPCG(1, 2)), newPipe(NewCoders())
	attempts := 0
	for range count {
		frame := randomBytes(rng, sampleBytes*stride)
		for i := range sampleBytes {
			frame[i*stride] %= maxDistinctBytes
		}
		if p.policy.skipBytes <= 0 {
			attempts++
		}
		if p.transfer(t, frame) != len(frame) {
			t.Fatal("a random frame shrank")
		}
	}
	if attempts > 20 {
		t.Errorf("%d attempts for %d frames that do not shrink", attempts, count)
	}
	text := documentBytes(documents.New(1), 64<<10)
	for skipped := 0; p.transfer(t, text) == len(text); skipped += len(text) {
		if skipped > maxPauseBytes {
			t.Fatal("compression did not resume")
		}
	}
	if p.transfer(t, text) == len(text) {
		t.Error("the backoff outlasted a successful attempt")
	}
}

func TestBadFramesAreRejected(t *testing.T) {
	const size = 8 << 20
	coders := NewCoders()
	zeros := newPipe(coders).compress(t, make([]byte, size))
	const sizeOffset = len(magic) + 2 // after the header and window descriptors
	if binary.LittleEndian.Uint32(zeros[sizeOffset:]) != size {
		t.Fatal("the content size is not at the expected offset")
	}
	declaring := func(size uint32) []byte {
		b := bytes.Clone(zeros)
		binary.LittleEndian.PutUint32(b[sizeOffset:], size)
		return b
	}
	sender, doc := newPipe(coders), documents.New(1).Next()
	first, second := sender.compress(t, doc), sender.compress(t, doc)
	wrongChecksum := bytes.Clone(first)
	wrongChecksum[len(first)-1]++
	for name, c := range map[string]struct {
		message []byte
		want    error
	}{
		"above the limit":       {zeros, frames.ErrTooLarge},
		"larger than declared":  {declaring(1000), frames.ErrMalformed},
		"followed by another":   {slices.Concat(first, zeros), frames.ErrMalformed},
		"without a size":        {[]byte(magic + "\x04\x00\x01\x00\x00"), frames.ErrMalformed},
		"without a checksum":    {[]byte(magic + "\x20\x01\x09\x00\x00x"), frames.ErrMalformed},
		"truncated header":      {[]byte(magic), frames.ErrMalformed},
		"truncated":             {first[:len(first)/2], frames.ErrMalformed},
		"wrong checksum":        {wrongChecksum, frames.ErrMalformed},
		"after a missing frame": {second, frames.ErrMalformed},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := coders.NewDecompressor().Decompress(c.message, size-1, discard)
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, c.want) || allocated > 1<<20 {
			t.Errorf("%s: error %v after allocating %d bytes, want %v", name, err, allocated, c.want)
		}
	}
}

func liveHeapBytes() int {
	runtime.GC()
	runtime.GC() // the second cycle empties sync.Pools
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

// Idle coders must not keep the last large frame alive.
func TestMemoryIsBounded(t *testing.T) {
	const connections, coderBytes = 500, 3 << 20
	text := documentBytes(documents.New(1), 1<<20)
	before := liveHeapBytes()
	coders, pipes := NewCoders(), make([]pipe, connections)
	var wg sync.WaitGroup
	for i := range pipes {
		pipes[i] = newPipe(coders)
		wg.Go(func() { pipes[i].transfer(t, text[i:][:20_000]) })
	}
	wg.Wait()
	pipes[0].transfer(t, bytes.Repeat(text, 16))
	used, numCoders := liveHeapBytes()-before, len(coders.encoders.idle)
	t.Logf("%d connections and %d encoders use %d KiB", connections, numCoders, used>>10)
	if limit := connections*(2*historyBytes+256) + numCoders*coderBytes; numCoders > maxCoders || used > limit {
		t.Errorf("want at most %d encoders and %d KiB", maxCoders, limit>>10)
	}
	runtime.KeepAlive(pipes)
	runtime.KeepAlive(text)
}

// FuzzDecompress checks that no message exceeds the limit or harms the next user of the decoder.
func FuzzDecompress(f *testing.F) {
	const limit = 256 << 10
	g, coders := documents.New(1), NewCoders()
	doc := g.Next()
	for _, frame := range [][]byte{doc, g.Next(), make([]byte, 100_000), make([]byte, limit+1)} {
		p := newPipe(coders)
		p.compress(f, doc)
		f.Add(p.compress(f, frame))
	}
	first := newPipe(coders).compress(f, doc)
	f.Fuzz(func(t *testing.T, message []byte) {
		d := coders.NewDecompressor()
		if err := d.Decompress(first, limit, discard); err != nil {
			t.Fatal(err)
		}
		err := d.Decompress(message, limit, receiverFunc(func(b []byte) error {
			if IsCompressed(message) && len(b) > limit {
				t.Errorf("decompressed %d bytes", len(b))
			}
			return nil
		}))
		if err != nil && !errors.Is(err, frames.ErrMalformed) && !errors.Is(err, frames.ErrTooLarge) {
			t.Errorf("unexpected error: %v", err)
		}
	})
}
