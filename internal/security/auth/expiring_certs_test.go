package auth

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
)

// certificateFrom returns a certificate that was issued age before noon, and is valid until remaining after noon.
func certificateFrom(ca string, age, remaining time.Duration) *x509.Certificate {
	return &x509.Certificate{Issuer: pkix.Name{CommonName: ca}, NotBefore: noon.Add(-age), NotAfter: noon.Add(remaining)}
}

func TestExpiringCertificates(t *testing.T) {
	const day, own = 24 * time.Hour, "Starling CA of shop"
	old, newer, fresh := certificateFrom(own, 355*day, 10*day), certificateFrom(own, 0, 12*day), certificateFrom(own, 0, 365*day)
	shortLived, overdue := certificateFrom("vault", 16*time.Hour, 8*time.Hour), certificateFrom("vault", 19*time.Hour, 5*time.Hour)
	type certs = []*x509.Certificate
	for name, test := range map[string]struct {
		used certs // at noon
		at   time.Duration
		want *x509.Certificate
	}{
		"in use":                 {certs{old}, day, old},
		"far from its expiry":    {certs{certificateFrom(own, 350*day, 15*day)}, 0, nil},
		"out of use":             {certs{old}, 26 * time.Hour, nil},
		"replaced":               {certs{old, fresh}, 11 * time.Minute, nil},
		"replaced in one place":  {certs{old, fresh, old}, time.Hour, old},
		"the earlier of two":     {certs{newer, old, newer}, 0, old},
		"renewed by a program":   {certs{shortLived}, 0, nil},
		"the program has failed": {certs{overdue}, 0, overdue},
		"expired":                {certs{overdue}, 5 * time.Hour, nil},
	} {
		m := newManager(t, 1, new(causal.HLC), nil)
		for _, cert := range test.used {
			m.RecordCertificate("app", cert, noon)
		}
		m.RecordCertificate("other", fresh, noon)
		got := m.ExpiringTokens(noon.Add(test.at))
		if test.want == nil && len(got) > 0 ||
			test.want != nil && (len(got) != 1 || got[0].User != "app" || !got[0].Certificate || got[0].ExpiresMs != test.want.NotAfter.UnixMilli()) {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestExpiringCertificatesAreBounded(t *testing.T) {
	m := newManager(t, 1, new(causal.HLC), nil)
	for i := range 2 * maxTrackedTokens {
		m.RecordCertificate(fmt.Sprint(i), certificateFrom("vault", 24*time.Hour, time.Hour), noon)
	}
	if got := m.ExpiringTokens(noon); len(m.expiringCerts.uses) != maxTrackedTokens || len(got) != maxReportedTokens {
		t.Errorf("%d certificates are tracked, and %d reported", len(m.expiringCerts.uses), len(got))
	}
}
