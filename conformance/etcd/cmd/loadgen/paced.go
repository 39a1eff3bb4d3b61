package main

// `loadgen paced` sends what kube-apiserver sends, at fixed rates: one client for each resource,
// each with a connection to every member and most with a watch. The rates are in mix.go. It prints a
// line of JSON when it is connected and after each phase, so that the caller can read the servers'
// usage at those moments.

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
)

const (
	pacedClients = 63
	pacedWatches = 57
	pacedTimeout = 30 * time.Second // of a request, and of the last event
	leaseSeconds = 3660
)

// resource is one of the API server's clients, with the objects under its prefix.
type resource struct {
	client  *kubernetes.Client
	prefix  string
	watched bool
	mutex   sync.Mutex
	idle    []stored // objects that no request is writing, the least recently written first
	created int
}

type stored struct {
	key      string
	revision int64
}

// paced is the state of a run.
type paced struct {
	resources []*resource
	value     func(random *rand.Rand, size int) []byte
	puts      atomic.Uint64
	lease     atomic.Int64
	missing   atomic.Int64 // events that are due and have not arrived
	fail      context.CancelCauseFunc
}

// pacedPhase is a mix and how long to send it.
type pacedPhase struct {
	name     string
	duration time.Duration
}

func parsePaced(arguments []string) (options, []pacedPhase, error) {
	var o options
	flags := flag.NewFlagSet("loadgen paced", flag.ContinueOnError)
	endpoints := flags.String("endpoints", "http://127.0.0.1:2379", "client URLs of all members, by comma")
	named := flags.String("phases", "load=30s,rest=20s", "mixes and their durations, by comma")
	tlsFlags(flags, &o)
	if err := flags.Parse(arguments); err != nil {
		return o, nil, err
	}
	o.endpoints = strings.Split(*endpoints, ",")
	var parsed []pacedPhase
	for phase := range strings.SplitSeq(*named, ",") {
		name, length, _ := strings.Cut(phase, "=")
		duration, err := time.ParseDuration(length)
		if err != nil || mixes[name] == nil {
			return o, nil, fmt.Errorf("invalid phase %q: write load=30s or rest=20s", phase)
		}
		parsed = append(parsed, pacedPhase{name, duration})
	}
	return o, parsed, nil
}

func runPaced(ctx context.Context, arguments []string) error {
	opts, phases, err := parsePaced(arguments)
	if err != nil {
		return err
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	all := filler(1 << 16)
	p := &paced{fail: fail, value: func(random *rand.Rand, size int) []byte {
		return all[random.IntN(len(all)-size):][:size]
	}}
	if err := p.connect(ctx, opts); err != nil {
		return fmt.Errorf("before the first phase: %w", err)
	}
	out := json.NewEncoder(os.Stdout)
	if err := out.Encode(map[string]any{"phase": "connect"}); err != nil {
		return err
	}
	for _, phase := range phases {
		sent := p.send(ctx, mixes[phase.name], phase.duration)
		if err := p.awaitEvents(ctx); err != nil {
			return fmt.Errorf("%s: %w", phase.name, err)
		}
		if err := out.Encode(map[string]any{"phase": phase.name, "sent": sent}); err != nil {
			return err
		}
	}
	return nil
}

// filler is the same random bytes in every run.
func filler(size int) []byte {
	bytes := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(bytes) // never fails
	return bytes
}

// connect opens the clients and their watches. They last until the process exits.
func (p *paced) connect(ctx context.Context, opts options) error {
	dialler := &load{opts: opts}
	for i := range pacedClients {
		client, err := dialler.dial(opts.endpoints...)
		if err != nil {
			return err
		}
		r := &resource{client: client, prefix: fmt.Sprintf("/registry/resource-%02d/", i), watched: i < pacedWatches}
		p.resources = append(p.resources, r)
		limited, cancel := context.WithTimeout(ctx, pacedTimeout)
		err = p.readRevision(limited, r, 0)
		cancel()
		if err != nil {
			return err
		}
		if r.watched {
			events := client.Watch(watchContext(ctx), r.prefix, clientv3.WithPrefix(), clientv3.WithPrevKV(),
				clientv3.WithProgressNotify(), clientv3.WithCreatedNotify())
			<-events
			go p.count(events)
		}
	}
	return p.grant(ctx, p.resources[eventsResource], 0)
}

// watchContext selects the stream of a client's watch, which progress requests must use too.
func watchContext(ctx context.Context) context.Context {
	return clientv3.WithRequireLeader(ctx)
}

func (p *paced) count(events clientv3.WatchChan) {
	for response := range events {
		p.missing.Add(-int64(len(response.Events)))
	}
	p.fail(errors.New("a watch has ended"))
}

// send starts each kind of request at random times, which are the same in every run, and never waits
// for a response before the next. It returns the number of requests of each kind.
func (p *paced) send(ctx context.Context, mix []flow, duration time.Duration) map[string]int {
	var group sync.WaitGroup
	sent := map[string]int{}
	began := time.Now()
	for number, f := range mix {
		random := rand.New(rand.NewPCG(uint64(number), 1))
		bursts := int(f.perSecond * duration.Seconds() / float64(f.burst))
		sent[f.method] += bursts * f.burst
		group.Go(func() {
			for i := 0; i < bursts && ctx.Err() == nil; i++ {
				at := (float64(i) + random.Float64()) / float64(bursts) * float64(duration)
				time.Sleep(time.Until(began.Add(time.Duration(at))))
				for range f.burst {
					r := p.resources[f.first+random.IntN(f.resources)]
					group.Go(func() { p.request(ctx, f, r) })
				}
			}
		})
	}
	group.Wait()
	select {
	case <-ctx.Done():
	case <-time.After(time.Until(began.Add(duration))):
	}
	return sent
}

func (p *paced) request(ctx context.Context, f flow, r *resource) {
	ctx, cancel := context.WithTimeout(ctx, pacedTimeout)
	defer cancel()
	if err := f.call(p, ctx, r, f.bytes); err != nil {
		p.fail(fmt.Errorf("%s under %s: %w", f.method, r.prefix, err))
	}
}

// awaitEvents checks that no request has failed, and that each watched write gave one event.
func (p *paced) awaitEvents(ctx context.Context) error {
	deadline := time.Now().Add(pacedTimeout)
	for p.missing.Load() != 0 && ctx.Err() == nil {
		if time.Now().After(deadline) {
			return fmt.Errorf("%d events are missing", p.missing.Load())
		}
		time.Sleep(5 * time.Millisecond)
	}
	return context.Cause(ctx)
}
