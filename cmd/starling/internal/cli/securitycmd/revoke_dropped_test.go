package securitycmd

import (
	"testing"

	"github.com/starling-db/starling/client"
)

func TestRevokeReportsRoleOnDroppedBucket(t *testing.T) {
	for _, c := range []struct {
		revoked, held string
		remains       bool
	}{
		{"pay", "pay#dropped-1f", true},
		{"pay#dropped-1f", "pay#dropped-1f", true},
		{"pay#dropped-1f", "pay#dropped-20", false},
		{"pay#dropped-1f", "pay", false},
		{"pay", "payroll#dropped-1f", false},
	} {
		err := checkFullyRevoked("ann", []client.Grant{{To: "ann", Right: client.PermissionRead, Bucket: c.revoked}},
			[]client.Grant{{To: "ann", Role: "staff"}, {To: "@staff", Right: client.PermissionRead, Bucket: c.held}})
		if (err != nil) != c.remains {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
