// Package doctor diagnoses problems of a cluster and suggests fixes. Its findings appear in the
// output of "starling doctor", in debug bundles and in the web console.
//
// [RunChecks] fetches the state of the cluster once and passes it to each check. A check is a pure
// function of that state. To add one, list it in the checks table.
package doctor
