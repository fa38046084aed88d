package kube

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/security/identity"
)

func TestRefreshCertificate(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	newCA := func(cluster string) identity.KeyPair {
		pair, err := identity.NewAuthority(cluster, now)
		if err != nil {
			t.Fatal(err)
		}
		return pair
	}
	first, second := newCA("shop"), newCA("shop")
	ca, files := map[string][]byte{"ca.crt": first.Cert, "ca.key": first.Key}, map[string][]byte{}
	name := identity.Name{Cluster: "shop", Kind: identity.Node, Name: identity.WildcardName}
	hosts := []string{"starling", "*.starling-nodes.default.svc", "127.0.0.1"}

	const day = 24 * time.Hour
	for _, step := range []struct {
		name              string
		prepare           func()
		changed, reissued bool
	}{
		{"new Secret", func() {}, true, true},
		{"nothing changed", func() {}, false, false},
		{"before two thirds of the lifetime", func() { now = now.Add(240 * day) }, false, false},
		{"after two thirds of the lifetime", func() { now = now.Add(5 * day) }, true, true},
		{"new host", func() { hosts = append(hosts, "10.0.0.1") }, true, true},
		{"second CA is trusted", func() { ca["ca.crt"] = slices.Concat(first.Cert, second.Cert) }, true, false},
		{"second CA signs", func() { ca["ca.key"] = second.Key }, true, true},
	} {
		step.prepare()
		before := files["tls.crt"]
		changed, err := refreshCertificate(files, ca, name, hosts, now)
		reissued := !bytes.Equal(before, files["tls.crt"])
		if err != nil || changed != step.changed || reissued != step.reissued {
			t.Errorf("%s: changed=%t, reissued=%t, error %v", step.name, changed, reissued, err)
		}
		if len(files) != 3 || !bytes.Equal(files["ca.crt"], ca["ca.crt"]) {
			t.Errorf("%s: the Secret has %d files, or does not trust the CAs", step.name, len(files))
		}
	}

	other := newCA("other")
	_, err := refreshCertificate(files, map[string][]byte{"ca.crt": other.Cert, "ca.key": other.Key}, name, hosts, now)
	if err == nil || !strings.Contains(err.Error(), `belongs to cluster "other"`) {
		t.Errorf("the CA of another cluster: got error %v", err)
	}
}
