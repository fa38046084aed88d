package doctor

import (
	"errors"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
)

func TestIndexOmissions(t *testing.T) {
	tags, price := []client.IndexField{{Pointer: "/tags/*"}}, []client.IndexField{{Pointer: "/price", Type: client.IndexNumber}}
	for _, test := range []struct {
		fields []client.IndexField
		legacy bool
		counts *client.IndexCounts
		err    error
		want   string
	}{
		{fields: tags, legacy: true},
		{fields: tags, counts: &client.IndexCounts{NotJSON: 1, MissingField: 1, WrongType: 1}},
		{fields: tags, counts: &client.IndexCounts{TooLarge: 1, TooManyElements: 2}, want: "index i of bucket b omits about 3 items"},
		{fields: tags, legacy: true, counts: &client.IndexCounts{MissingField: 2}, want: "may omit up to 2 items"},
		{fields: price, legacy: true, counts: &client.IndexCounts{MissingField: 2}},
		{fields: price, legacy: true, counts: &client.IndexCounts{WrongType: 1}, want: "may omit up to 1 item"},
		{err: errors.New("timeout"), want: "the indexes of b could not be checked"},
	} {
		ix := client.Index{Name: "i", Fields: test.fields, Legacy: test.legacy, Counts: test.counts}
		got := checkIndexOmissions(&clusterState{indexes: []bucketIndexes{{"b", []client.Index{ix}, test.err}}})
		if len(got) != min(len(test.want), 1) || len(got) > 0 && !strings.Contains(got[0].Message, test.want) {
			t.Errorf("%+v: got %+v", test, got)
		}
	}
}
