package archive

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/starling-db/starling/causal"
)

// AccessPrefix is the name prefix of access copies. An access copy is an archived snapshot of the
// cluster's users, password hashes and grants. The data is stored as the state of the object's only
// item and not in its header, because headers are not encrypted.
const AccessPrefix = "access/"

// SealAccess encrypts contents, an encoded snapshot of the users and permissions, as an archive
// object. Like Seal, it returns a reader of the encrypted object and the object's size.
func (k Key) SealAccess(name AccessName, rand io.Reader, contents []byte) (io.Reader, int64, error) {
	var p BlockWriter
	var packed bytes.Buffer
	if err := p.Begin(&packed); err != nil {
		return nil, 0, err
	}
	if err := errors.Join(p.Add(Item{State: contents}), p.End()); err != nil {
		return nil, 0, err
	}
	return k.Seal(name.String(), rand, nil, Blocks{Sizes: p.BlockSizes, Data: &packed})
}

// ReadAccess decrypts and returns the snapshot of users and permissions that SealAccess stored in
// o.
func (o *Object) ReadAccess() ([]byte, error) {
	for item, err := range o.Items(0, o.NumBlocks()) {
		return bytes.Clone(item.State), err
	}
	return nil, &DamagedError{o.Name, errors.New("the access copy is empty")}
}

// AccessFingerprint hashes contents, an encoded snapshot of the users and permissions. The hash
// becomes part of the snapshot's object name. It is keyed, so that the name cannot be used to
// confirm a guess of the contents.
func (k Key) AccessFingerprint(contents []byte) uint64 {
	mac := hmac.New(sha256.New, k[:])
	mac.Write([]byte("starling access fingerprint\x00"))
	mac.Write(contents)
	return binary.BigEndian.Uint64(mac.Sum(nil))
}

// AccessName is the object name of an access copy, a snapshot of the users and permissions. The
// copy includes all changes up to the time At, as far as the writing node knew them. It may include
// changes from the second after At, but no later ones.
type AccessName MetadataName

// String returns the name, which has the form access/TIME-FINGERPRINT. Names sort by time.
func (n AccessName) String() string {
	return AccessPrefix + strings.TrimPrefix(MetadataName(n).String(), MetadataPrefix)
}

// ParseAccessName parses a name that String has returned. ok is false for any other name.
func ParseAccessName(name string) (n AccessName, ok bool) {
	rest, prefixed := strings.CutPrefix(name, AccessPrefix)
	parsed, ok := ParseMetadataName(MetadataPrefix + rest)
	return AccessName(parsed), ok && prefixed
}

// AccessCopies lists the names of archived snapshots of users and grants, oldest first.
type AccessCopies []AccessName

// ParseAccessCopies returns the access copies among the given object names, without duplicates.
func ParseAccessCopies(names []string) (out AccessCopies) {
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if n, ok := ParseAccessName(name); ok {
			out = append(out, n)
		}
	}
	return out
}

// RestoreTimesUsing returns the range of target times for which a restore reads c[i]. A restore
// reads two archived copies of the users and roles: the last one before its target time, and the
// next one, because a change is archived some time after it is made.
func (c AccessCopies) RestoreTimesUsing(i int) Span {
	span := Span{End: causal.MaxHLC}
	if i > 0 {
		span.From = c[i-1].At
	}
	if i+1 < len(c) {
		span.End = c[i+1].At
	}
	return span
}
