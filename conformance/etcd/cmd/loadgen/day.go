package main

// `loadgen day` is the client of bench/measure/day.py: the clients and watches of `loadgen paced` on a
// full store. It reads one step from each line of stdin, a name and a number, and prints the name when
// the step is done.

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
)

const (
	dayLeases      = 70
	dayWorkers     = 32
	dayNamespaces  = 50
	objectBytes    = 2100
	smallBytes     = 600
	expiringPrefix = "/registry/expiring/"
)

// dayWrites are one second's writes: the Leases of the mix "rest", two other objects and an Event.
var dayWrites = []flow{
	{"Txn", (*paced).update, 7, 1, leasesResource, 1, smallBytes},
	{"Txn", (*paced).update, 2, 1, podsResource, 1, objectBytes},
	{"Txn", (*paced).create, 1, 1, eventsResource, 1, smallBytes},
}

type day struct {
	*paced
	noted int64 // the revision at the last compaction
}

var daySteps = map[string]func(*day, context.Context, int) error{
	"fill":    (*day).fill,
	"events":  (*day).events,
	"skip":    (*day).skip,
	"compact": (*day).compact,
	"expire":  (*day).expire,
	"expired": (*day).expired,
	"live":    (*day).live,
}

func runDay(ctx context.Context, arguments []string) error {
	opts, _, err := parsePaced(arguments)
	if err != nil {
		return err
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	d := &day{paced: &paced{fail: fail, value: compressible}}
	if err := d.connect(ctx, opts); err != nil {
		return err
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var name string
		var number int
		if _, err := fmt.Sscan(lines.Text(), &name, &number); err != nil || daySteps[name] == nil {
			return fmt.Errorf("invalid step %q: write, for example, live 60", lines.Text())
		}
		if err := errors.Join(daySteps[name](d, ctx, number), d.awaitEvents(ctx)); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		fmt.Println(name)
	}
	return nil
}

// compressible is a value that a backup can compress to a quarter, and no further.
func compressible(random *rand.Rand, size int) []byte {
	quarter := make([]byte, size/4)
	for i := range quarter {
		quarter[i] = byte(random.Uint32())
	}
	return bytes.Repeat(quarter, 4)
}

// each makes this many calls at full speed.
func (d *day) each(ctx context.Context, count int, call func(ctx context.Context, i int) error) error {
	var group sync.WaitGroup
	for worker := range dayWorkers {
		group.Go(func() {
			for i := worker; i < count && ctx.Err() == nil; i += dayWorkers {
				limited, cancel := context.WithTimeout(ctx, pacedTimeout)
				if err := call(limited, i); err != nil {
					d.fail(err)
				}
				cancel()
			}
		})
	}
	group.Wait()
	return context.Cause(ctx)
}

// fill creates the Leases and the objects, which are later updated in an unrelated order.
func (d *day) fill(ctx context.Context, objects int) error {
	pods, random := d.resources[podsResource], rand.New(rand.NewPCG(1, 3))
	order := random.Perm(objects)
	err := d.each(ctx, objects+dayLeases, func(ctx context.Context, i int) error {
		if i >= objects {
			return d.create(ctx, d.resources[leasesResource], smallBytes)
		}
		key := fmt.Sprintf("%snamespace-%02d/object-%08d", pods.prefix, order[i]%dayNamespaces, order[i])
		return d.put(ctx, pods, stored{key: key}, objectBytes, kubernetes.PutOptions{})
	})
	random.Shuffle(len(pods.idle), func(i, j int) { pods.idle[i], pods.idle[j] = pods.idle[j], pods.idle[i] })
	return err
}

// events creates the Events of this many seconds.
func (d *day) events(ctx context.Context, seconds int) error {
	return d.each(ctx, seconds, func(ctx context.Context, _ int) error {
		return d.create(ctx, d.resources[eventsResource], smallBytes)
	})
}

// skip sends the writes of this many seconds at full speed. A lease cannot be hurried, so the Events
// that would have expired are deleted.
func (d *day) skip(ctx context.Context, seconds int) error {
	events := d.resources[eventsResource]
	return d.each(ctx, seconds, func(ctx context.Context, _ int) error {
		for _, f := range dayWrites {
			for range int(f.perSecond) {
				if err := f.call(d.paced, ctx, d.resources[f.first], f.bytes); err != nil {
					return err
				}
			}
		}
		events.mutex.Lock()
		oldest := events.idle[0]
		events.idle = events.idle[1:]
		events.mutex.Unlock()
		answer, err := events.client.OptimisticDelete(ctx, oldest.key, oldest.revision, kubernetes.DeleteOptions{GetOnFailure: true})
		if err == nil && !answer.Succeeded {
			return fmt.Errorf("%s was not deleted", oldest.key)
		}
		return err
	})
}

// compact removes what is older than the previous compaction, as kube-apiserver does.
func (d *day) compact(ctx context.Context, _ int) error {
	client := d.resources[podsResource].client
	now, err := client.KV.Get(ctx, expiringPrefix)
	if err != nil {
		return err
	}
	if d.noted > 0 {
		_, err = client.Compact(ctx, d.noted, clientv3.WithCompactPhysical())
	}
	d.noted = now.Header.Revision
	return err
}

// expire creates the Events of this many seconds, on one lease for each minute, which ends within it.
func (d *day) expire(ctx context.Context, seconds int) error {
	r := &resource{client: d.resources[eventsResource].client, prefix: expiringPrefix}
	for first := 0; first < seconds; first += 60 {
		count := min(60, seconds-first)
		lease, err := r.client.Grant(ctx, int64(first+count*3/4))
		if err != nil {
			return err
		}
		err = d.each(ctx, count, func(ctx context.Context, i int) error {
			return d.put(ctx, r, stored{key: r.key(first + i)}, smallBytes, kubernetes.PutOptions{LeaseID: lease.ID})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// expired checks that those Events are gone.
func (d *day) expired(ctx context.Context, _ int) error {
	left, err := d.resources[eventsResource].client.Count(ctx, expiringPrefix, kubernetes.CountOptions{})
	if err == nil && left > 0 {
		return fmt.Errorf("%d Events have not expired", left)
	}
	return err
}

// live sends the writes, and the other requests of a cluster at rest, at their real pace.
func (d *day) live(ctx context.Context, seconds int) error {
	mix := append([]flow{}, dayWrites...)
	for _, f := range mixes["rest"] {
		if f.method != "Txn" {
			mix = append(mix, f)
		}
	}
	d.send(ctx, mix, time.Duration(seconds)*time.Second)
	return nil
}
