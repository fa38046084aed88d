package tableitem

import (
	"encoding/json"
	"slices"
)

// recordID is the part of a pending record that identifies it.
type recordID struct{ ID string }

func recordIDs(value []byte) []recordID {
	var backlog struct{ Records []recordID }
	pending, _ := Split(value)
	_ = json.Unmarshal(pending, &backlog) // a value without a valid backlog has no records to publish
	return backlog.Records
}

// CountAddedRecords returns the number of pending records that next has and stored lacks. It relies on
// writers appending records and removing only the oldest.
func CountAddedRecords(stored, next []byte) int {
	before, after := recordIDs(stored), recordIDs(next)
	if len(before) == 0 {
		return len(after)
	}
	return len(after) - 1 - slices.Index(after, before[len(before)-1])
}
