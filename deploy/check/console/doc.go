// Package console tests the web console in a browser. It loads every page for a real cluster of
// five nodes and a fake one of 500, and checks layout, contrast and keyboard navigation, also on
// phone screens and in dark mode. The tests are skipped unless chromium is installed. To keep
// screenshots, run go test -artifacts -outputdir DIR.
package console
