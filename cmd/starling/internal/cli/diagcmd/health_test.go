package diagcmd

import "testing"

func TestDialAddress(t *testing.T) {
	for listening, want := range map[string]string{
		":7403": "127.0.0.1:7403", "0.0.0.0:7403": "127.0.0.1:7403", "[::]:7403": "[::1]:7403",
		"[::ffff:0.0.0.0]:1": "127.0.0.1:1",
		"10.0.0.2:7403":      "10.0.0.2:7403", "localhost:7403": "localhost:7403", "[fe80::1]:7": "[fe80::1]:7",
	} {
		if got, err := dialAddress(listening); err != nil || got != want {
			t.Errorf("%s: %s, %v; want %s", listening, got, err, want)
		}
	}
}
