package sessiontoken

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/starling-db/starling/causal"
)

// The text form of a token is the base64url encoding of these bytes, followed by a period:
//
//	token = format(1) cluster(4) latest(8) horizon(8) entry* crc32(4)
//	entry = bucket(8) item(8) actor(8) timestamp(8) request(8) onMajority(1)
const (
	formatVersion = 1
	headerSize    = 21
	entrySize     = 41
	checksumSize  = 4
	terminator    = "."

	// maxTextSize limits the input of Parse. It allows one entry (about 55 bytes of text) for each
	// of the 4,096 calls that a Go client can have in flight.
	maxTextSize = 256 << 10
)

var textEncoding = base64.RawURLEncoding.Strict()

// String returns the text form of the token, which is empty for a new session.
func (t *Token) String() string {
	if t.clusterIDHash == 0 {
		return ""
	}
	b := append(make([]byte, 0, headerSize+len(t.entries)*entrySize+checksumSize), formatVersion)
	b = binary.BigEndian.AppendUint32(b, t.clusterIDHash)
	b = binary.BigEndian.AppendUint64(b, uint64(t.maxObservedHLC))
	b = binary.BigEndian.AppendUint64(b, uint64(t.evictionHorizon))
	for _, e := range t.entries {
		for _, field := range []uint64{e.item.bucket, e.item.hash, uint64(e.dot.Actor), uint64(e.dot.HLC), e.requestIDHash} {
			b = binary.BigEndian.AppendUint64(b, field)
		}
		if b = append(b, 0); e.storedOnMajority {
			b[len(b)-1] = 1
		}
	}
	return textEncoding.EncodeToString(binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))) + terminator
}

// Parse decodes the concatenation of any number of tokens, and merges them into one. Its errors
// match ErrInvalid.
func Parse(text string) (t Token, err error) {
	if len(text) > maxTextSize {
		return Token{}, fmt.Errorf("%w: it has %d bytes (maximum %d)", ErrInvalid, len(text), maxTextSize)
	}
	for text != "" {
		first, rest, found := strings.Cut(text, terminator)
		if !found {
			return Token{}, fmt.Errorf("%w: it does not end with a period", ErrInvalid)
		}
		if err := t.decode(first); err != nil {
			return Token{}, err
		}
		text = rest
	}
	t.normalize()
	return t, nil
}

var errCorrupt = fmt.Errorf("%w: it is corrupt", ErrInvalid)

// decode parses the text of one token, without its terminator, and merges the result into t.
func (t *Token) decode(text string) error {
	b, err := textEncoding.DecodeString(text)
	end := len(b) - checksumSize
	switch {
	case err != nil || end < headerSize || crc32.ChecksumIEEE(b[:end]) != binary.BigEndian.Uint32(b[end:]):
		return errCorrupt
	case b[0] != formatVersion:
		return fmt.Errorf("%w: unsupported format %d (expected %d)", ErrInvalid, b[0], formatVersion)
	case (end-headerSize)%entrySize != 0 || binary.BigEndian.Uint32(b[1:]) == 0:
		return errCorrupt
	}
	field := binary.BigEndian.Uint64
	t.maxObservedHLC, t.evictionHorizon =
		max(t.maxObservedHLC, causal.HLC(field(b[5:]))), max(t.evictionHorizon, causal.HLC(field(b[13:])))
	t.entries = slices.Grow(t.entries, (end-headerSize)/entrySize)
	for e := range slices.Chunk(b[headerSize:end], entrySize) {
		if e[40] > 1 {
			return errCorrupt
		}
		t.entries = append(t.entries, entry{
			item:          itemID{field(e), field(e[8:])},
			dot:           causal.Dot{Actor: causal.Actor(field(e[16:])), HLC: causal.HLC(field(e[24:]))},
			requestIDHash: field(e[32:]), storedOnMajority: e[40] == 1,
		})
	}
	return t.bindToClusterHash(binary.BigEndian.Uint32(b[1:]))
}
