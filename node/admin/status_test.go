package admin

import (
	"testing"

	"github.com/starling-db/starling/internal/metadata"
)

func TestHTTPAddr(t *testing.T) {
	for _, c := range []struct{ gossiped, stored, want string }{
		{":7403", "admin.example:7403", "admin.example:7403"},
		{":7403", "", "db1:7403"},
		{"[::]:7403", "old.example:7403", "db1:7403"},
		{"new.example:7403", "old.example:7403", "new.example:7403"},
		{"", "old.example:7403", ""},
	} {
		a := metadata.NodeAttributes{HTTPAddr: c.gossiped, ClientAddr: "db1:7400"}
		if got := httpAddr(a, c.stored); got != c.want {
			t.Errorf("gossiped %q, stored %q: got %q, want %q", c.gossiped, c.stored, got, c.want)
		}
	}
}
