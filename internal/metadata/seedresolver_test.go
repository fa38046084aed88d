package metadata

import (
	"context"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// scriptedDNS is a fake resolver that returns its answers in order and then repeats the last one.
// An empty answer means that the name is not found.
type scriptedDNS struct {
	answers []string
	lookups int
}

func (d *scriptedDNS) LookupHost(_ context.Context, host string) ([]string, error) {
	answer := d.answers[min(d.lookups, len(d.answers)-1)]
	d.lookups++
	if answer == "" {
		return nil, &net.DNSError{Name: host, IsNotFound: true}
	}
	return strings.Fields(answer), nil
}

func TestSeedResolver(t *testing.T) {
	const self, other = "10.0.0.1", "10.0.0.2"
	for name, c := range map[string]struct {
		answers []string
		want    bool
	}{
		"at startup":                 {[]string{self}, true},
		"several records at startup": {[]string{other + " " + self}, true},
		"never":                      {[]string{""}, false},
		"late":                       {[]string{"", "", self}, true},
		"late with both families":    {[]string{"", "fd00::1 " + self}, true},
		"late with several records":  {[]string{"", self + " " + other}, false},
		"late with a growing set":    {[]string{"", self, self + " " + other}, false},
		"late and rotating":          {[]string{"", self, other, self}, false},
		"another node at startup":    {[]string{other, self}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dns := &scriptedDNS{answers: c.answers}
				r := &SeedResolver{Resolver: dns, ExpectedMembers: 3, JoinAddrs: []string{"seed:7402"}, GossipAddr: self + ":7402"}
				start := time.Now()
				got := r.IsSelfAtStartup(t.Context())
				for !got && time.Since(start) < time.Minute {
					time.Sleep(250 * time.Millisecond)
					got = r.IsSelf(t.Context())
				}
				if elapsed := time.Since(start); got != c.want || dns.lookups > 1+int(elapsed/time.Second) {
					t.Errorf("got %t after %d lookups in %s, want %t", got, dns.lookups, elapsed, c.want)
				}
			})
		})
	}
}
