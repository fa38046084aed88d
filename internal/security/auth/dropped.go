package auth

import (
	"fmt"
	"strconv"
	"strings"
)

// droppedMarker separates the name and the ID in the label of a dropped bucket.
const droppedMarker = "#dropped-"

// droppedLabel returns the text by which grants refer to a dropped bucket. The name alone would make a
// program believe that the grant covers a new bucket of that name.
//
// A separate flag in ListRights would not do, because a client that ignored the flag would make the same
// mistake. A grant outlives its bucket so that consumers can finish the stream of a deleted table.
func droppedLabel(name string, id uint64) string {
	return name + droppedMarker + strconv.FormatUint(id, 16)
}

// ParseDroppedLabel returns the name and the ID of the bucket in a label such as "carts#dropped-1f", which
// [Manager.ListGrants] returns. If label has another form, ok is false.
func ParseDroppedLabel(label string) (name string, id uint64, ok bool) {
	i := strings.LastIndex(label, droppedMarker)
	if i <= 0 {
		return "", 0, false
	}
	id, err := strconv.ParseUint(label[i+len(droppedMarker):], 16, 64)
	if err != nil || id == 0 {
		return "", 0, false
	}
	return label[:i], id, true
}

// resolveBucket returns the bucket of a new grant. It accepts the labels of earlier grants, so that a
// program can copy one user's listed grants to another user.
func (m *Manager) resolveBucket(nameOrLabel string) (string, uint64, error) {
	id, err := m.opts.Buckets.BucketID(nameOrLabel)
	if err == nil {
		return nameOrLabel, id, nil
	}
	if name, id, ok := ParseDroppedLabel(nameOrLabel); ok && m.current.Load().everGranted.buckets[boundBucket{name, id}] {
		return name, id, nil
	}
	return "", 0, fmt.Errorf("%w %.255q: create it before the grant, with the conflict policy that its users need "+
		"(starling bucket create NAME --conflict POLICY)", err, nameOrLabel)
}

// isOnDroppedBucket reports whether g names a single bucket that no longer exists.
func (m *Manager) isOnDroppedBucket(g grant) bool {
	if g.bucketID == 0 {
		return false
	}
	currentID, _ := m.opts.Buckets.BucketID(g.bucket) // 0 if there is no such bucket
	return currentID != g.bucketID
}
