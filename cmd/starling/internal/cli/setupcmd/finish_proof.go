package setupcmd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/base/keyfile"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/tools/humanize"
	"github.com/starling-db/starling/node/config"
)

// maxReportBytes limits the response of /debug/node.
const maxReportBytes = 1 << 20

// reportKeys has the names in /debug/node of the settings that have other names there.
var reportKeys = map[string]string{"full-backup-interval": "base-interval", "wipe-and-rejoin": "renew"}

// expectation is what the admin directory says that every node should report.
type expectation struct {
	settings   map[string]string // only those for which setup is responsible
	dataKey    string            // a fingerprint, or "" if setup has not been asked for encryption
	trustedCAs []string
	// authority is nil unless the nodes' certificates must come from the new CA of a rotation.
	authority *identity.Authority
	hosts     []string
}

// nodeReport is what a running node uses.
type nodeReport struct {
	Settings map[string]string `json:"settings"`
	security client.NodeSecurity
	cert     *x509.Certificate
}

func (f *finisher) expect() (e expectation, _ error) {
	p := f.plan
	c, err := p.config()
	if err != nil {
		return e, err
	}
	keys := slices.Collect(maps.Keys(p.Settings))
	if p.Archive.isOn() {
		keys = append(keys, "archive")
	}
	if _, ok := p.Rotations[rotateDataKey]; ok {
		keys = append(keys, previousDataKeySetting)
	}
	all := config.WithoutSecrets(c)
	e.settings, e.hosts = map[string]string{}, p.Hosts
	for _, key := range keys {
		if value := all[cmp.Or(reportKeys[key], key)]; value != "auto" { // a node reports the size that it has chosen
			e.settings[key] = value
		}
	}
	if p.Encrypt {
		key, err := keyfile.Data.Read(f.path(adminDir, dataKeyFile))
		if err != nil {
			return e, err
		}
		e.dataKey = keyfile.Fingerprint(key)
	}
	trusted, err := readCertificates(f.path(adminDir, certs.CACertFile))
	if err != nil {
		return e, err
	}
	for _, cert := range trusted {
		sum := sha256.Sum256(cert.Raw)
		e.trustedCAs = append(e.trustedCAs, hex.EncodeToString(sum[:4]))
	}
	e.trustedCAs = slices.Compact(slices.Sorted(slices.Values(e.trustedCAs)))
	if p.Rotations[rotateCA].Phase > 1 {
		i := &issuer{dir: f.directory, cluster: p.Cluster}
		err = i.loadAuthority(false)
		e.authority = i.authority
	}
	return e, err
}

// settingDifferences lists the differences that only a restart can end.
func (e expectation) settingDifferences(r nodeReport) (all []string) {
	if got := r.security.DataKeyFingerprint; e.dataKey != "" && got != e.dataKey {
		all = append(all, fmt.Sprintf("its data key is %s, not %s", cmp.Or(got, "none"), e.dataKey))
	}
	for _, key := range slices.Sorted(maps.Keys(e.settings)) {
		if got := r.Settings[cmp.Or(reportKeys[key], key)]; got != e.settings[key] {
			all = append(all, fmt.Sprintf("its %s is %q, not %q", key, got, e.settings[key]))
		}
	}
	return all
}

// certificateDifference returns a difference that ends when the node loads its files, or "". written is the certificate in
// the machine's directory, or nil.
func (e expectation) certificateDifference(r nodeReport, written *x509.Certificate) string {
	missing := slices.IndexFunc(e.hosts, func(host string) bool { return r.cert.VerifyHostname(host) != nil })
	switch {
	case !slices.Equal(r.security.TrustedCAs, e.trustedCAs):
		return fmt.Sprintf("it trusts the CAs %v, not %v", r.security.TrustedCAs, e.trustedCAs)
	case e.authority != nil && !e.authority.HasSigned(r.cert):
		return "its certificate is from the old CA"
	case missing >= 0:
		return "its certificate lacks the name " + e.hosts[missing]
	case written != nil && r.cert.NotAfter.Before(written.NotAfter):
		return "it has not loaded its new certificate"
	}
	return ""
}

// checkFilesAreInUse compares what every running node reports with the admin directory.
func (f *finisher) checkFilesAreInUse(ctx context.Context) error {
	want, err := f.expect()
	if err != nil {
		return err
	}
	update := "sh " + f.word(adminDir, updateScript)
	return f.await(ctx, func() (waits []string, err error) {
		var differences []string
		for _, p := range f.probeAll(ctx) {
			if slices.Contains(f.roster.removed, p.machine) {
				continue
			}
			r, err := f.fetchReport(ctx, p)
			if err != nil {
				waits = append(waits, p.Name+": "+connectionProblem(err))
				continue
			}
			if found := want.settingDifferences(r); len(found) > 0 {
				differences = append(differences, p.Name+": "+strings.Join(found, "; "))
			}
			written, err := readCertificates(f.path(p.Name, certsDir, certs.NodeCertFile))
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
			if found := want.certificateDifference(r, append(written, nil)[0]); found != "" {
				waits = append(waits, p.Name+": "+found+"; to install the files, run "+update)
			}
		}
		if len(differences) == 0 {
			return waits, nil
		}
		return nil, cmdenv.WithExitCode(fmt.Errorf("nodes do not use the settings or the data key of %s:\n  %s\nTo install them, run %s. "+
			"If the nodes are right, use the latest copy of that directory, or give it their values with --set, --archive or a copy of their %s",
			f.path(adminDir), strings.Join(differences, "\n  "), update, dataKeyFile), cmdenv.ExitCheckFailed)
	})
}

func (f *finisher) fetchReport(ctx context.Context, p probe) (r nodeReport, err error) {
	if p.err != nil {
		return r, p.err
	} else if p.self.Security == nil {
		return r, errors.New("the node has not reported its keys")
	}
	security, err := client.LoadTLS(f.path(adminDir))
	if err != nil {
		return r, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+p.addr(httpPort)+"/debug/node", nil)
	if err != nil {
		return r, err
	}
	transport := &http.Transport{TLSClientConfig: security, DisableKeepAlives: true}
	response, err := (&http.Client{Transport: transport, Timeout: max(probeTimeout, f.env.Timeout)}).Do(request)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, response.Body.Close()) }()
	if response.StatusCode != http.StatusOK {
		return r, fmt.Errorf("%s: %s", request.URL, response.Status)
	}
	r.security, r.cert = *p.self.Security, response.TLS.PeerCertificates[0]
	return r, json.NewDecoder(io.LimitReader(response.Body, maxReportBytes)).Decode(&r)
}

// awaitNewArchive waits until the archive of a rotation can restore the cluster. The archive opens only with the new key,
// so that also proves that the nodes have this key.
func (f *finisher) awaitNewArchive(ctx context.Context) error {
	if _, ok := f.plan.Rotations[rotateArchiveKey]; !ok {
		return nil
	}
	return f.await(ctx, func() (waits []string, _ error) {
		a, err := f.c.CheckArchive(ctx)
		if err != nil || !a.On {
			return nil, err
		}
		for _, n := range a.Nodes {
			if n.Problem != "" {
				waits = append(waits, "the backups of "+humanize.Printable([]byte(n.Name+": "+n.Problem)))
			}
		}
		if c := a.Check; c == nil || c.Problem != "" || len(c.Restorable) == 0 || c.Restorable[len(c.Restorable)-1].Until.Before(f.started) {
			waits = append(waits, "a full backup in the new archive; for its progress, run starling backup status")
		}
		return waits, nil
	})
}

// recordProof saves that the machines use the plan, which lets each rotation continue.
func (f *finisher) recordProof(context.Context) (err error) {
	next := f.plan.withStage(stageWritten, stageProven)
	next.Settings = maps.Clone(next.Settings)
	maps.DeleteFunc(next.Settings, func(_, value string) bool { return value == "" })
	if reflect.DeepEqual(next, f.plan) {
		return nil
	}
	lock, err := f.lock()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if saved, err := f.loadPlan(); err != nil || !reflect.DeepEqual(saved, f.plan) {
		return cmp.Or(err, errors.New("another starling setup has changed the files; install them, and run this command again"))
	}
	return f.savePlan(next)
}

// reportRotations says how each rotation goes on.
func (f *finisher) reportRotations() {
	for _, name := range slices.Sorted(maps.Keys(f.plan.Rotations)) {
		kind, r := rotationKinds[name], f.plan.Rotations[name]
		switch next := f.command("--rotate " + name); {
		case r.Stage == stageBegun:
			f.printStep("The rotation of "+kind.title+" was interrupted. To continue it, run:", next)
		case r.Phase < len(kind.phases):
			f.printStep(fmt.Sprintf("Phase %d of the rotation of %s is complete. To begin the next one, run:", r.Phase, kind.title), next)
		default:
			f.printStep("The rotation of " + kind.title + " is complete.")
		}
	}
	f.printStep("Update your copy of " + f.word(adminDir) + ".")
}
