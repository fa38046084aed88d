package storage

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/starling-db/starling/internal/index"
)

// indexStateFormat is the format byte of the record that holds an index's definition and build
// position. The record lists the type and JSON pointer of each indexed field. During a build, it
// ends with the key of the next item to index (see AppendRangeKey). Sizes are in bytes:
//
//	count(1) (type(1) pointer(escaped))* building(1) [range key]
const indexStateFormat = 1

// stageState adds a record with the index's definition and build progress to b. resumeAt is the key
// of the next item to index, or nil if the index is built.
func (ix *localIndex) stageState(b *batch, resumeAt *[]byte) error {
	return b.set(ix.id.key(indexStatePrefix), indexStateFormat, ix.encodeState(resumeAt))
}

func (ix *localIndex) encodeState(resumeAt *[]byte) []byte {
	body := []byte{byte(len(ix.definition.Fields()))}
	for _, f := range ix.definition.Fields() {
		body = appendEscaped(append(body, byte(f.Type)), []byte(f.Pointer))
	}
	if resumeAt == nil {
		return append(body, 0)
	}
	return append(append(body, 1), *resumeAt...)
}

func decodeIndexState(id IndexID, body []byte) (*localIndex, error) {
	if len(body) == 0 {
		return nil, errTruncated
	}
	fields, body := make([]index.Field, body[0]), body[1:]
	for i := range fields {
		if len(body) == 0 {
			return nil, errTruncated
		}
		pointer, rest, err := decodeEscaped(body[1:], index.MaxPointerBytes)
		if err != nil {
			return nil, err
		}
		fields[i], body = index.Field{Pointer: string(pointer), Type: index.Type(body[0])}, rest
	}
	d, err := index.Compile(fields...)
	if err != nil {
		return nil, err
	}
	ix := newLocalIndex(id, d)
	switch {
	case len(body) > 0 && body[0] == 1:
		ix.buildResumeKey.Store(new(slices.Clone(body[1:])))
	case len(body) != 1 || body[0] != 0:
		return nil, errors.New("invalid build position")
	}
	return ix, nil
}

// load reads the indexes during Open. It drops an index whose record is corrupt, so that the node
// builds it again from the cluster metadata.
func (is *IndexStore) load() error {
	loaded := map[uint64][]*localIndex{}
	var corrupt []IndexID
	lower := []byte{indexStatePrefix}
	err := is.engine.forEachRecord(lower, prefixEnd(lower), func(key, value []byte) (bool, error) {
		if len(key) != indexKeySize {
			return true, nil
		}
		id := IndexID{binary.BigEndian.Uint64(key[1:]), binary.BigEndian.Uint64(key[9:])}
		body, headerErr := verifyHeader(key, value, indexStateFormat)
		if ix, err := decodeIndexState(id, body); headerErr == nil && err == nil {
			loaded[id.Bucket] = append(loaded[id.Bucket], ix)
		} else {
			corrupt = append(corrupt, id)
		}
		return true, nil
	})
	is.byBucket.Store(&loaded)
	for _, id := range corrupt {
		is.engine.logger.Warn("corrupt index definition; rebuilding the index", "bucket", id.Bucket, "index", id.Index)
		err = errors.Join(err, is.Drop(context.Background(), id))
	}
	return err
}
