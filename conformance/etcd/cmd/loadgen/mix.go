package main

import (
	"context"
	"fmt"
	"math/rand/v2"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
)

// The resources that get most requests. Events are not watched.
const (
	podsResource = iota
	leasesResource
	workloadsResource // the first of four: Deployments, ReplicaSets, Endpoints and EndpointSlices
	eventsResource    = pacedClients - 1
)

// flow is one kind of request at one rate.
type flow struct {
	method    string
	call      func(p *paced, ctx context.Context, r *resource, bytes int) error
	perSecond float64
	burst     int // requests that start together
	first     int // each request goes to one of the resources from this one on
	resources int
	bytes     int // of a value
}

// mixes are the requests of kube-apiserver 1.34 with 60 nodes: while 8 pods a second are made, and at
// rest. The runs of `python -m bench --only kube3` save the rates that the members have counted.
var mixes = map[string][]flow{
	"load": {
		{"Txn", (*paced).create, 8, 1, podsResource, 1, 2500},
		{"Txn", (*paced).update, 32, 1, podsResource, 1, 3700},
		{"Txn", (*paced).update, 42, 2, workloadsResource, 4, 2200},
		{"Txn", (*paced).update, 7, 1, leasesResource, 1, 550},
		{"Txn", (*paced).create, 41, 1, eventsResource, 1, 600},
		{"Range", (*paced).get, 24, 1, podsResource, 1, 0},
		{"Range", (*paced).get, 4, 1, workloadsResource, 2, 0},
		{"Range", (*paced).readRevision, 1.5, 1, 0, pacedClients, 0},
		{"LeaseGrant", (*paced).grant, 0.15, 1, eventsResource, 1, 0},
		{"Progress", (*paced).progress, 0.9, 1, 0, pacedWatches, 0},
	},
	"rest": {
		{"Txn", (*paced).update, 7.4, 1, leasesResource, 1, 600},
		{"Range", (*paced).get, 0.3, 1, leasesResource, 1, 0},
		{"Range", (*paced).readRevision, 1.5, 1, 0, pacedClients, 0},
		{"LeaseGrant", (*paced).grant, 0.1, 1, eventsResource, 1, 0},
		{"Progress", (*paced).progress, 0.9, 1, 0, pacedWatches, 0},
	},
}

// create makes a new object: If mod=0 Then Put.
func (p *paced) create(ctx context.Context, r *resource, bytes int) error {
	r.mutex.Lock()
	r.created++
	key := r.key(r.created)
	r.mutex.Unlock()
	var options kubernetes.PutOptions
	if r == p.resources[eventsResource] {
		options.LeaseID = clientv3.LeaseID(p.lease.Load())
	}
	return p.put(ctx, r, stored{key: key}, bytes, options)
}

// update writes the object that has waited longest: If mod=r Then Put Else Get.
func (p *paced) update(ctx context.Context, r *resource, bytes int) error {
	r.mutex.Lock()
	if len(r.idle) == 0 {
		r.mutex.Unlock()
		return p.create(ctx, r, bytes)
	}
	object := r.idle[0]
	r.idle = r.idle[1:]
	r.mutex.Unlock()
	return p.put(ctx, r, object, bytes, kubernetes.PutOptions{GetOnFailure: true})
}

func (p *paced) put(ctx context.Context, r *resource, object stored, bytes int, options kubernetes.PutOptions) error {
	if r.watched {
		p.missing.Add(1)
	}
	random := rand.New(rand.NewPCG(p.puts.Add(1), 2))
	value := p.value(random, bytes)
	answer, err := r.client.OptimisticPut(ctx, object.key, value, object.revision, options)
	if err != nil {
		return err
	}
	if !answer.Succeeded {
		return fmt.Errorf("guard on revision %d of %s failed", object.revision, object.key)
	}
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.idle = append(r.idle, stored{object.key, answer.Revision})
	return nil
}

// get reads the object that was written last, and checks that the read is not stale.
func (p *paced) get(ctx context.Context, r *resource, _ int) error {
	object := stored{key: r.key(0)}
	r.mutex.Lock()
	if len(r.idle) > 0 {
		object = r.idle[len(r.idle)-1]
	}
	r.mutex.Unlock()
	answer, err := r.client.Get(ctx, object.key, kubernetes.GetOptions{})
	if err == nil && answer.KV.GetModRevision() < object.revision {
		return fmt.Errorf("stale read of %s: revision %d, want %d", object.key, answer.KV.GetModRevision(), object.revision)
	}
	return err
}

// readRevision is the read by which the watch cache learns the current revision.
func (p *paced) readRevision(ctx context.Context, r *resource, _ int) error {
	_, err := r.client.KV.Get(ctx, r.prefix, clientv3.WithLimit(1))
	return err
}

func (p *paced) grant(ctx context.Context, r *resource, _ int) error {
	answer, err := r.client.Grant(ctx, leaseSeconds)
	if err == nil {
		p.lease.Store(int64(answer.ID))
	}
	return err
}

func (p *paced) progress(ctx context.Context, r *resource, _ int) error {
	return r.client.RequestProgress(watchContext(ctx))
}

func (r *resource) key(number int) string {
	return fmt.Sprintf("%sdefault/object-%08d", r.prefix, number)
}
