// The projects whose envtest suites run.sh runs. To update them, run `go get -t` with the packages that it lists.
module engram.example/envtest

go 1.26.0

require (
	go.universe.tf/metallb v0.16.2
	k8s.io/component-helpers v0.37.1
	sigs.k8s.io/controller-runtime v0.25.3
	sigs.k8s.io/lws v0.10.0
)
