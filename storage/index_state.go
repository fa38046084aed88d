package storage

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/starling-db/starling/internal/protocol/index"
)

// indexStateFormat is the format byte of the record that holds an index's definition and build
// position. The record lists the type and JSON pointer of each indexed field. During a build, it
// ends with the key of the next item to index (see AppendRangeKey). Sizes are in bytes:
//
//	count(1) (type(1) pointer(escaped))* building(1) [range key]
//
// The version of the index is added to the format byte.
const indexStateFormat = 1

// stageState adds a record with the index's definition and build progress to b. resumeAt is the key
// of the next item to index, or nil if the index is built.
func (ix *localIndex) stageState(b *batch, resumeAt *[]byte) error {
	format := indexStateFormat + byte(ix.definition.Version())
	return b.set(ix.id.key(indexStatePrefix), format, ix.encodeState(resumeAt))
}

func (ix *localIndex) encodeState(resumeAt *[]byte) []byte {
	body := []byte{byte(len(ix.definition.Fields()))}
	for _, f := range ix.definition.Fields() {
		body = appendEscaped(append(body, byte(f.Type)), []byte(f.Pointer))
	}
	return appendIndexPosition(body, resumeAt)
}

// appendIndexPosition encodes the key at which a scan of the bucket resumes, or nil if it has finished.
func appendIndexPosition(body []byte, resumeAt *[]byte) []byte {
	if resumeAt == nil {
		return append(body, 0)
	}
	return append(append(body, 1), *resumeAt...)
}

func decodeIndexPosition(body []byte) (resumeAt *[]byte, err error) {
	switch {
	case len(body) > 0 && body[0] == 1:
		return new(slices.Clone(body[1:])), nil
	case len(body) != 1 || body[0] != 0:
		return nil, errors.New("invalid build position")
	}
	return nil, nil
}

func decodeIndexState(id IndexID, version index.Version, body []byte) (*localIndex, error) {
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
	d, err := index.CompileVersion(version, fields...)
	if err != nil {
		return nil, err
	}
	position, err := decodeIndexPosition(body)
	if err != nil {
		return nil, err
	}
	ix := newLocalIndex(id, d)
	ix.buildResumeKey.Store(position)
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
		var version byte
		if len(value) > 0 {
			version = value[0] - indexStateFormat
		}
		body, headerErr := verifyHeader(key, value, indexStateFormat+version)
		if ix, err := decodeIndexState(id, index.Version(version), body); headerErr == nil && err == nil {
			loaded[id.Bucket] = append(loaded[id.Bucket], ix)
		} else {
			corrupt = append(corrupt, id)
		}
		return true, nil
	})
	is.byBucket.Store(&loaded)
	for _, indexes := range loaded {
		for _, ix := range indexes {
			err = errors.Join(err, is.loadCounts(ix))
		}
	}
	for _, id := range corrupt {
		is.engine.logger.Warn("corrupt index definition; rebuilding the index", "bucket", id.Bucket, "index", id.Index)
		err = errors.Join(err, is.Drop(context.Background(), id))
	}
	return err
}
