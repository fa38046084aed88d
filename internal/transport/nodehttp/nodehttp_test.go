package nodehttp

import "testing"

func TestAddr(t *testing.T) {
	for _, c := range []struct{ http, client, peer, want string }{
		{"[::]:7403", "db1.example:7400", "10.0.0.1:7401", "db1.example:7403"},
		{"0.0.0.0:7403", "[fd00::1]:7400", "10.0.0.1:7401", "[fd00::1]:7403"},
		{":7403", "127.0.0.1:7410", "172.18.0.3:7401", "172.18.0.3:7403"},
		{":7403", "localhost:7410", "n2:7401", "n2:7403"},
		{"[::]:7403", "127.0.0.1:7400", "127.0.0.1:7401", "127.0.0.1:7403"},
		{"127.0.0.1:7403", "10.0.0.1:7400", "10.0.0.1:7401", "127.0.0.1:7403"},
		{"admin.example:80", "10.0.0.1:7400", "10.0.0.1:7401", "admin.example:80"},
		{"", "10.0.0.1:7400", "10.0.0.1:7401", ""},
	} {
		if got := DialAddr(c.http, c.client, c.peer); got != c.want {
			t.Errorf("Addr(%q, %q, %q) = %q, want %q", c.http, c.client, c.peer, got, c.want)
		}
	}
}
