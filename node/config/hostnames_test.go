package config

import (
	"slices"
	"strings"
	"testing"
)

func TestOwnHostNames(t *testing.T) {
	c := Default()
	c.ClientAddr, c.PeerAddr, c.GossipAddr, c.HTTPAddr = "db-0:7400", "[fe80::1%eth0]:7401", ":7402", "10.0.0.1:7403"
	c.ClientAdvertise, c.GossipAdvertise, c.Join = "public.example", "db-0.nodes", []string{"seed:7402"}
	want := []HostName{{"client-addr", "db-0"}, {"gossip-advertise", "db-0.nodes"}}
	if got := c.OwnHostNames(); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestMalformedHostsAreInvalid(t *testing.T) {
	for addr, valid := range map[string]bool{
		"db-0.nodes.svc.": true, "compose_n1_1:7402": true, "3f2a9c": true, "fd00::1": true, "[fd00::1]:1": true,
		"10.0.0.256": false, "$(POD_NAME).nodes": false, ".nodes": false, "a..b": false, "a b": false, "a:b:1": false,
		"[fd00::1]": false, strings.Repeat("a.", 127) + "a": false, "10.0.0.256.": false,
		"123456789012": true, "123456789012.:7402": true, "1.nodes": true, "_a_.b": true, "db-": true, "büro": true,
		strings.Repeat("a", 64): true, "fe80::1%eth0": true, "[fe80::1%eth0.100]:7402": true,
	} {
		gossip, web := Default(), Default()
		gossip.GossipAdvertise, web.HTTPAdvertise = addr, addr
		for _, c := range []Config{gossip, web} {
			if err := c.checkAddresses(); (err == nil) != valid {
				t.Errorf("%q: got error %v, want valid = %t", addr, err, valid)
			}
		}
	}
}
