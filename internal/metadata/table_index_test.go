package metadata

import (
	"errors"
	"testing"
)

func TestTableSchemaSelectsAmongRivalIndexes(t *testing.T) {
	b := &Bucket{
		Schema:  `{"Indexes":[{"Name":"ix","Key":{"Partition":[{"AttributeName":"a/b","AttributeType":"N"}]}}]}`,
		Indexes: []*Index{derivedNumberIndex("ix", "/rival/N"), derivedNumberIndex("ix", "/a~1b/N")},
	}
	if _, err := b.Index("ix"); !errors.Is(err, ErrIndexExists) {
		t.Errorf("a plain bucket returned %v", err)
	}
	b.IsTable = true
	if got, err := b.Index("ix"); got != b.Indexes[1] {
		t.Errorf("a table returned %+v, %v", got, err)
	}
}
