package main

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	_ "github.com/goreleaser/nfpm/v2/deb" // registers the format
	"github.com/goreleaser/nfpm/v2/files"
	_ "github.com/goreleaser/nfpm/v2/rpm" // registers the format
)

// file is a file included in the packages.
type file struct {
	from string
	// The file's paths in a .deb or .rpm, and in a tarball. An empty path omits the file from that
	// format.
	installed, archived string
	mode                os.FileMode
	// isConfig marks a configuration file whose local edits survive an upgrade.
	isConfig bool
	// only restricts the file to "deb" or "rpm"; empty means both.
	only string
}

// scheduledJobs are the systemd services that come with a timer.
var scheduledJobs = []string{"starling-prune", "starling-verify", "starling-drill"}

// files lists the files to package for a platform.
func (r *release) files(p platform) ([]file, error) {
	made := func(name string) string { return filepath.Join(r.scratch, name) }
	ours := func(name string) string { return filepath.Join(r.root, name) }
	all := []file{
		{from: r.binary(p), installed: "/usr/bin/starling", archived: "starling", mode: 0o755},
		{from: made("starling.yaml"), installed: "/etc/starling/starling.yaml", archived: "starling.yaml", isConfig: true},
		{from: made("bash"), installed: "/usr/share/bash-completion/completions/starling", archived: "completions/starling.bash"},
		{from: made("fish"), installed: "/usr/share/fish/vendor_completions.d/starling.fish", archived: "completions/starling.fish"},
		{from: made("zsh"), installed: "/usr/share/zsh/vendor-completions/_starling", archived: "completions/_starling", only: "deb"},
		{from: made("zsh"), installed: "/usr/share/zsh/site-functions/_starling", only: "rpm"},
		{from: ours("deploy/monitoring/alerts.yaml"), installed: "/usr/share/starling/alerts.yaml", archived: "monitoring/alerts.yaml"},
		{from: ours("deploy/monitoring/dashboard.json"), installed: "/usr/share/starling/dashboard.json", archived: "monitoring/dashboard.json"},
		{from: ours("LICENSE"), installed: "/usr/share/doc/starling/copyright", archived: "LICENSE"},
		{from: made("licences"), installed: "/usr/share/doc/starling/licenses-of-parts", archived: "licenses-of-parts"},
	}
	if p.os == "linux" {
		all = append(all,
			file{from: ours("deploy/packages/starling.service"), installed: "/usr/lib/systemd/system/starling.service", archived: "systemd/starling.service"},
			file{from: ours("deploy/packages/sysusers.conf"), installed: "/usr/lib/sysusers.d/starling.conf", archived: "systemd/sysusers.conf"},
			file{from: ours("deploy/packages/backup.env"), installed: "/etc/starling/backup.env", archived: "systemd/backup.env", isConfig: true})
		for _, job := range scheduledJobs {
			for _, unit := range []string{job + ".service", job + ".timer"} {
				all = append(all, file{from: ours("deploy/packages/" + unit), installed: "/usr/lib/systemd/system/" + unit, archived: "systemd/" + unit})
			}
		}
	}
	pages, err := filepath.Glob(made("man/*.1"))
	for _, page := range pages {
		name := filepath.Base(page)
		all = append(all, file{from: page, installed: "/usr/share/man/man1/" + name, archived: "man/" + name})
	}
	for i := range all {
		if all[i].mode == 0 {
			all[i].mode = 0o644
		}
	}
	return all, err
}

// pack builds all packages for a platform. Each takes seconds, so it checks ctx between them.
func (r *release) pack(ctx context.Context, p platform, dir string) error {
	shipped, err := r.files(p)
	if err != nil {
		return err
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if err := r.archive(p, shipped, dir); err != nil || p.os != "linux" {
		return err
	}
	for _, format := range []string{"deb", "rpm"} {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		if err := r.buildPackage(format, p, shipped, dir); err != nil {
			return err
		}
	}
	return nil
}

// archive writes a platform's .tar.gz, with all files under one top-level directory.
func (r *release) archive(p platform, shipped []file, dir string) error {
	name := fmt.Sprintf("starling-%s-%s", r.version, p)
	return create(filepath.Join(dir, name+".tar.gz"), func(w io.Writer) error {
		packed := gzip.NewWriter(w)
		archive := tar.NewWriter(packed)
		for _, f := range shipped {
			if f.archived == "" {
				continue
			}
			content, err := os.ReadFile(f.from)
			if err != nil {
				return err
			}
			if err := archive.WriteHeader(&tar.Header{
				Name: name + "/" + f.archived, Mode: int64(f.mode), Size: int64(len(content)), ModTime: r.time, Uname: "root", Gname: "root",
			}); err != nil {
				return err
			}
			if _, err := archive.Write(content); err != nil {
				return err
			}
		}
		return errors.Join(archive.Close(), packed.Close())
	})
}

// buildPackage builds a .deb or an .rpm.
func (r *release) buildPackage(format string, p platform, shipped []file, dir string) error {
	info := &nfpm.Info{
		Name: "starling", Version: r.version, Platform: p.os, Arch: p.arch, MTime: r.time,
		Description: "Leaderless, quorum-replicated key-value database", Section: "database", Priority: "optional",
		License: "Apache-2.0", Homepage: "https://github.com/starling-db/starling", Maintainer: "The Starling authors",
	}
	info.Scripts = nfpm.Scripts{
		PostInstall: filepath.Join(r.root, "deploy/packages/postinstall"), PreRemove: filepath.Join(r.root, "deploy/packages/preremove"),
	}
	info.RPM.BuildHost = "starling" // defaults to this machine's host name
	for _, f := range shipped {
		content := &files.Content{
			Source: f.from, Destination: f.installed, Packager: f.only,
			FileInfo: &files.ContentFileInfo{Owner: "root", Group: "root", Mode: f.mode, MTime: r.time},
		}
		if f.isConfig {
			content.Type = files.TypeConfigNoReplace
		}
		info.Contents = append(info.Contents, content)
	}
	packager, err := nfpm.Get(format)
	if err != nil {
		return err
	}
	info = nfpm.WithDefaults(info)
	if err := nfpm.PrepareForPackager(info, format); err != nil {
		return err
	}
	return create(filepath.Join(dir, packager.ConventionalFileName(info)), func(w io.Writer) error { return packager.Package(info, w) })
}

// create writes a new file.
func create(name string, write func(io.Writer) error) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}

// writeChecksums writes SHA256SUMS, which sha256sum --check reads.
func writeChecksums(dir string) error {
	packages, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var sums strings.Builder
	for _, p := range packages {
		content, err := os.ReadFile(filepath.Join(dir, p.Name()))
		if err != nil {
			return err
		}
		fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(content), p.Name())
	}
	return os.WriteFile(filepath.Join(dir, "SHA256SUMS"), []byte(sums.String()), 0o644)
}
