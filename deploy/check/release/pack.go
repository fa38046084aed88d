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
	srcPath string
	// The file's paths in a .deb or .rpm, and in a tarball. An empty path omits the file from that
	// format.
	installPath, tarballPath string
	mode                     os.FileMode
	// isConfig marks a configuration file whose local edits survive an upgrade.
	isConfig bool
	// onlyFormat restricts the file to "deb" or "rpm"; empty means both.
	onlyFormat string
}

// scheduledJobs are the systemd services that come with a timer.
var scheduledJobs = []string{"starling-prune", "starling-verify", "starling-drill"}

// files lists the files to package for a platform.
func (r *release) files(p platform) ([]file, error) {
	generated := func(name string) string { return filepath.Join(r.scratchDir, name) }
	inRepo := func(name string) string { return filepath.Join(r.root, name) }
	all := []file{
		{srcPath: r.binaryPath(p), installPath: "/usr/bin/starling", tarballPath: "starling", mode: 0o755},
		{
			srcPath: generated("starling.yaml"), installPath: "/etc/starling/starling.yaml",
			tarballPath: "starling.yaml", isConfig: true,
		},
		{
			srcPath: generated("bash"), installPath: "/usr/share/bash-completion/completions/starling",
			tarballPath: "completions/starling.bash",
		},
		{
			srcPath: generated("fish"), installPath: "/usr/share/fish/vendor_completions.d/starling.fish",
			tarballPath: "completions/starling.fish",
		},
		{
			srcPath: generated("zsh"), installPath: "/usr/share/zsh/vendor-completions/_starling",
			tarballPath: "completions/_starling", onlyFormat: "deb",
		},
		{srcPath: generated("zsh"), installPath: "/usr/share/zsh/site-functions/_starling", onlyFormat: "rpm"},
		{
			srcPath:     inRepo("deploy/monitoring/alerts.yaml"),
			installPath: "/usr/share/starling/alerts.yaml", tarballPath: "monitoring/alerts.yaml",
		},
		{
			srcPath:     inRepo("deploy/monitoring/dashboard.json"),
			installPath: "/usr/share/starling/dashboard.json", tarballPath: "monitoring/dashboard.json",
		},
		{srcPath: inRepo("LICENSE"), installPath: "/usr/share/doc/starling/copyright", tarballPath: "LICENSE"},
		{
			srcPath: r.noticesPath(p), installPath: "/usr/share/doc/starling/THIRD_PARTY_NOTICES",
			tarballPath: "THIRD_PARTY_NOTICES",
		},
	}
	changelog := inRepo("CHANGELOG.md")
	if _, err := os.Stat(changelog); !errors.Is(err, os.ErrNotExist) {
		all = append(all, file{
			srcPath: changelog, installPath: "/usr/share/doc/starling/CHANGELOG.md", tarballPath: "CHANGELOG.md",
		})
	}
	if p.os == "linux" {
		all = append(all,
			file{
				srcPath:     inRepo("deploy/packages/starling.service"),
				installPath: "/usr/lib/systemd/system/starling.service", tarballPath: "systemd/starling.service",
			},
			file{
				srcPath:     inRepo("deploy/packages/sysusers.conf"),
				installPath: "/usr/lib/sysusers.d/starling.conf", tarballPath: "systemd/sysusers.conf",
			},
			file{
				srcPath: inRepo("deploy/packages/backup.env"), installPath: "/etc/starling/backup.env",
				tarballPath: "systemd/backup.env", isConfig: true,
			})
		for _, job := range scheduledJobs {
			for _, unit := range []string{job + ".service", job + ".timer"} {
				all = append(all, file{
					srcPath:     inRepo("deploy/packages/" + unit),
					installPath: "/usr/lib/systemd/system/" + unit, tarballPath: "systemd/" + unit,
				})
			}
		}
	}
	pages, err := filepath.Glob(generated("man/*.1"))
	for _, page := range pages {
		name := filepath.Base(page)
		all = append(all, file{srcPath: page, installPath: "/usr/share/man/man1/" + name, tarballPath: "man/" + name})
	}
	for i := range all {
		if all[i].mode == 0 {
			all[i].mode = 0o644
		}
	}
	return all, err
}

// buildPackages builds all packages for a platform. Each takes seconds, so it checks ctx between them.
func (r *release) buildPackages(ctx context.Context, p platform, dir string) error {
	shipped, err := r.files(p)
	if err != nil {
		return err
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	name := fmt.Sprintf("starling-%s-%s", r.version, p)
	if err := r.writeTarball(filepath.Join(dir, name+".tar.gz"), name, shipped); err != nil || p.os != "linux" {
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

// writeTarball writes a compressed tar file, with all files under one top-level directory.
func (r *release) writeTarball(path, topDir string, shipped []file) error {
	return createFile(path, func(w io.Writer) error {
		gz := gzip.NewWriter(w)
		archive := tar.NewWriter(gz)
		for _, f := range shipped {
			if f.tarballPath == "" {
				continue
			}
			content, err := os.ReadFile(f.srcPath)
			if err != nil {
				return err
			}
			if err := archive.WriteHeader(&tar.Header{
				Name: topDir + "/" + f.tarballPath, Mode: int64(f.mode), Size: int64(len(content)),
				ModTime: r.commitTime, Uname: "root", Gname: "root",
			}); err != nil {
				return err
			}
			if _, err := archive.Write(content); err != nil {
				return err
			}
		}
		return errors.Join(archive.Close(), gz.Close())
	})
}

// buildPackage builds a .deb or an .rpm.
func (r *release) buildPackage(format string, p platform, shipped []file, dir string) error {
	info := &nfpm.Info{
		Name: "starling", Version: r.version, Platform: p.os, Arch: p.arch, MTime: r.commitTime,
		Description: "Leaderless, quorum-replicated key-value database\nBuilt from commit " + r.commit + ".",
		Section:     "database", Priority: "optional",
		License: "Apache-2.0", Homepage: "https://github.com/starling-db/starling", Maintainer: "The Starling authors",
	}
	info.Scripts = nfpm.Scripts{
		PostInstall: filepath.Join(r.root, "deploy/packages/postinstall"), PreRemove: filepath.Join(r.root, "deploy/packages/preremove"),
	}
	info.RPM.BuildHost = "starling" // defaults to this machine's host name
	for _, f := range shipped {
		content := &files.Content{
			Source: f.srcPath, Destination: f.installPath, Packager: f.onlyFormat,
			FileInfo: &files.ContentFileInfo{Owner: "root", Group: "root", Mode: f.mode, MTime: r.commitTime},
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
	return createFile(filepath.Join(dir, packager.ConventionalFileName(info)), func(w io.Writer) error {
		return packager.Package(info, w)
	})
}

// createFile writes a new file.
func createFile(name string, write func(io.Writer) error) error {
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
