// The client of the everyday cases. It runs one load with the stock Go client, amqp091-go.
//
// Each line of standard input requests one round. The client reports the start and the end of every measured phase
// as a line of JSON, and waits for an empty line, so that the caller can read the brokers' counters.
// It exits with status 1 if a message is lost, a request fails or the broker stalls.
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"os"
	"strings"
	"time"
)

var loads = map[string]func(){
	"rpc-1":                  func() { rpc(1, 1) },
	"rpc-30":                 func() { rpc(30, 10) },
	"rpc-new-queue":          rpcNewQueue,
	"worker-1":               func() { workers(1) },
	"workers-30":             func() { workers(30) },
	"get":                    get,
	"get-empty":              getEmpty,
	"connection-per-message": connectionPerMessage,
	"channel-per-message":    channelPerMessage,
	"declare-and-publish":    declareAndPublish,
	"transactions":           transactions,
	"broadcast":              broadcast,
	"services":               services,
	"agents-start":           agentsStart,
	"fanout-copies":          fanoutCopies,
	"logins":                 logins,
	"sync-probe":             syncProbe,
	"openstack":              openStack,
	"celery":                 celery,
	"devices":                devices,
}

var (
	amqpAddresses = flag.String("amqp", "", "the nodes' AMQP addresses, separated by commas")
	mqttAddresses = flag.String("mqtts", "", "the nodes' addresses for MQTT over TLS")
	caFile        = flag.String("ca", "", "the CA certificate for MQTT over TLS")
	scale         = flag.Float64("scale", 1, "the factor for the sizes and rates of logins and deployments")
	timeout       = flag.Duration("timeout", time.Minute, "the maximum duration of a setup or a phase")

	nodes    []string
	input    = bufio.NewScanner(os.Stdin)
	watchdog *time.Timer
)

// A round is one request of the caller.
type round struct {
	Number  int
	Seconds float64
}

func (r round) duration() time.Duration { return time.Duration(r.Seconds * float64(time.Second)) }

func main() {
	flag.Parse()
	if flag.Arg(0) == "relay" {
		relay(flag.Args()[1:])
		return
	}
	load, exists := loads[flag.Arg(0)]
	if !exists {
		fail("unknown load %q", flag.Arg(0))
	}
	nodes = strings.Split(*amqpAddresses, ",")
	watchdog = time.AfterFunc(*timeout, func() { fail("timeout after %v: a response is missing", *timeout) })
	load()
}

// eachRound reports that the setup is complete, and runs rounds until standard input is closed.
func eachRound(run func(round)) {
	for exchangeLine(figures{"event": "ready"}) {
		var request round
		check(json.Unmarshal(input.Bytes(), &request))
		run(request)
	}
}

// notify reports an event, and waits until the caller has handled it.
func notify(event figures) {
	if !exchangeLine(event) {
		fail("standard input was closed during a round")
	}
}

func exchangeLine(event figures) bool {
	watchdog.Stop()
	defer watchdog.Reset(*timeout)
	check(json.NewEncoder(os.Stdout).Encode(event))
	return input.Scan()
}

func scaled(count int) int { return int(math.Max(1, math.Round(float64(count)**scale))) }

func fail(format string, arguments ...any) {
	fmt.Fprintf(os.Stderr, flag.Arg(0)+": "+format+"\n", arguments...)
	os.Exit(1)
}

func check(err error) {
	if err != nil {
		fail("%v", err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
