package doctor

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/client"
)

func TestQuotaFindings(t *testing.T) {
	for size, want := range map[int64]string{899: StateOK, 900: StateWarn, 999: StateWarn, 1000: StateFail} {
		got := bucketQuotaFindings([]client.Bucket{
			{Name: "team", Quota: client.QuotaUse{UsedBytes: size, MaxBytes: 1000}, Counted: true},
			{Name: "free", Bytes: 5000, Counted: true},
		})
		if len(got) != 1 || got[0].State != want {
			t.Errorf("%d of 1000 bytes: got %+v, want %s", size, got, want)
		}
	}
	if got := bucketQuotaFindings([]client.Bucket{{Name: "unmeasured", MaxBytes: 1000}}); len(got) != 0 {
		t.Errorf("a bucket of unknown size: %+v", got)
	}
	got := throttledUserFindings(&client.Status{ThrottledUsers: []client.ThrottledUser{
		{User: "app", Node: "n1", Rejected: 1}, {User: "app", Node: "n3", Rejected: 1},
	}})
	if len(got) != 1 || got[0].State != StateWarn || !slices.Equal(got[0].Nodes, []string{"n1", "n3"}) {
		t.Errorf("a user that two nodes throttle: %+v", got)
	}
}
