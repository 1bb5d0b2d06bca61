// Kubernetes' conformance tests, unchanged, with a time limit for each and results that are written as they come.
package conformance

import (
	"context"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onsi/ginkgo/v2"
	"github.com/onsi/ginkgo/v2/types"
	"github.com/onsi/gomega"
	"k8s.io/kubernetes/test/e2e/framework"
	"k8s.io/kubernetes/test/e2e/framework/testfiles"
	manifests "k8s.io/kubernetes/test/e2e/testing-manifests"
	"k8s.io/kubernetes/test/fixtures"

	// The suite's setup, and the packages that hold conformance tests.
	_ "k8s.io/kubernetes/test/e2e"
	_ "k8s.io/kubernetes/test/e2e/apimachinery"
	_ "k8s.io/kubernetes/test/e2e/apps"
	_ "k8s.io/kubernetes/test/e2e/architecture"
	_ "k8s.io/kubernetes/test/e2e/auth"
	_ "k8s.io/kubernetes/test/e2e/common"
	_ "k8s.io/kubernetes/test/e2e/dra"
	_ "k8s.io/kubernetes/test/e2e/framework/debug/init"
	_ "k8s.io/kubernetes/test/e2e/framework/node/init"
	_ "k8s.io/kubernetes/test/e2e/instrumentation"
	_ "k8s.io/kubernetes/test/e2e/kubectl"
	_ "k8s.io/kubernetes/test/e2e/network"
	_ "k8s.io/kubernetes/test/e2e/node"
	_ "k8s.io/kubernetes/test/e2e/scheduling"
	_ "k8s.io/kubernetes/test/e2e/storage"
	_ "k8s.io/kubernetes/test/utils/ktesting/format"
)

const suiteName = "conformance"

var (
	namesOnly = flag.Bool("names", false, "print the names of the tests that match -labels, and run none")
	labels    = flag.String("labels", "Conformance", "a query in the syntax of Ginkgo's label filter")
	testsFile = flag.String("tests", "", "a file with the names of the tests to run, one on each line")
	resultsAt = flag.String("results", "", "the folder for results.tsv and the logs of failed tests")
	stepLimit = flag.Duration("limit", 7*time.Minute, "how long a test may take; a [Slow] one has three times as long")
)

func TestMain(m *testing.M) {
	framework.RegisterCommonFlags(flag.CommandLine)
	framework.RegisterClusterFlags(flag.CommandLine)
	flag.Parse()
	testfiles.AddFileSource(manifests.GetE2ETestingManifestsFS())
	testfiles.AddFileSource(fixtures.GetTestFixturesFS())
	if *namesOnly {
		printNames()
		return
	}
	framework.AfterReadingAllFlags(&framework.TestContext)
	m.Run()
}

func printNames() {
	matches := types.MustParseLabelFilter(*labels)
	for _, spec := range ginkgo.PreviewSpecs(suiteName).SpecReports {
		if matches(spec.Labels()) {
			fmt.Println(nameOf(spec))
		}
	}
}

func TestConformance(t *testing.T) {
	names, err := os.ReadFile(*testsFile)
	if err != nil {
		t.Fatal(err)
	}
	suite, reporter := ginkgo.GinkgoConfiguration()
	suite.RandomizeAllSpecs = true
	suite.FocusStrings = []string{exactly(string(names))}
	gomega.RegisterFailHandler(framework.Fail)
	// Order: after the framework has previewed the suite, which drops such hooks.
	ginkgo.ReportAfterEach(recordIfRun)
	ginkgo.RunSpecs(t, suiteName, suite, reporter, ginkgo.AroundNode(withinLimit))
}

// exactly makes the pattern that matches the tests with these names, one on each line.
func exactly(names string) string {
	quoted := regexp.QuoteMeta(strings.TrimSpace(names))
	return "^" + suiteName + " +(" + strings.NewReplacer("\n", "|", " ", " +").Replace(quoted) + ") *$"
}

// withinLimit runs one step of a test: its setup, its body or its cleanup.
func withinLimit(ctx context.Context, step func(context.Context)) {
	limit := *stepLimit
	if slices.Contains(ginkgo.CurrentSpecReport().Labels(), "Slow") {
		limit *= 3
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	step(ctx)
	// A test that watches for something not to happen may take the end of its time for success.
	framework.ExpectNoError(ctx.Err(), "the test took more than %v", limit)
}

func recordIfRun(spec ginkgo.SpecReport) {
	if spec.NumAttempts > 0 && !spec.State.Is(types.SpecStateInterrupted) {
		framework.ExpectNoError(record(*resultsAt, spec))
	}
}
