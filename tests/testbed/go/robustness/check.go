package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
)

// A piece takes well under a second.
const searchLimit = 2 * time.Minute

// check stops the piece, has etcd's validation judge it, and adds the result to the totals.
func (p *piece) check(ctx context.Context, sum *totals) error {
	reports := p.stop()
	events, err := p.stored(ctx)
	if err != nil {
		return err
	}
	requests, own := persisted(events)
	own.renumber(reports)
	log := zap.NewExample()
	config := validate.Config{ExpectRevisionUnique: mix.ExpectUniqueRevision()}
	result := validate.ValidateAndReturnVisualize(log, config, reports, requests, searchLimit)

	// result.Error() is also nil for a part that was skipped.
	parts := []validate.ResultStatus{result.Linearization.Status, result.Watch.Status, result.Serializable.Status}
	if slices.ContainsFunc(parts, func(part validate.ResultStatus) bool { return part != validate.Success }) {
		if slices.Contains(parts, validate.Failure) {
			sum.Verdict = violated
		}
		folder := filepath.Join(*keep, "history-"+filepath.Base(p.prefix))
		if err := save(log, folder, reports, own, result.Linearization); err != nil {
			folder += fmt.Sprintf(" (%v)", err)
		}
		return fmt.Errorf("%v; the history is in %s", result.Error(), folder)
	}
	sum.add(reports)
	return nil
}

// persisted returns one transaction for each revision of the events. etcd's tests read these from the WAL, but here members
// come and go, and none has the whole WAL. The list is not trusted: each acknowledged write must match its place in the list.
func persisted(events []*clientv3.Event) (requests []model.EtcdRequest, own revisions) {
	for _, event := range events {
		if len(own) == 0 || own[len(own)-1] != event.Kv.ModRevision {
			own = append(own, event.Kv.ModRevision)
			requests = append(requests, model.EtcdRequest{Type: model.Txn, Txn: &model.TxnRequest{}})
		}
		key := string(event.Kv.Key)
		op := model.EtcdOperation{Type: model.DeleteOperation, Delete: model.DeleteOptions{Key: key}}
		if event.Type == clientv3.EventTypePut {
			put := model.PutOptions{Key: key, Value: model.ToValueOrHash(string(event.Kv.Value))}
			op = model.EtcdOperation{Type: model.PutOperation, Put: put}
		}
		txn := requests[len(requests)-1].Txn
		txn.OperationsOnSuccess = append(txn.OperationsOnSuccess, op)
	}
	return requests, own
}

// The revisions that changed a piece's keys, in order.
type revisions []int64

// inModel is the revision that etcd would have had if it had seen only the piece's writes. etcd's model begins empty at
// revision 1, and knows no other writer. 0 means "none" or "the latest", and stays.
func (own revisions) inModel(revision int64) int64 {
	if revision <= 0 {
		return revision
	}
	upTo, _ := slices.BinarySearch(own, revision+1)
	return 1 + int64(upTo)
}

// renumber replaces each revision in the reports with that of the model.
func (own revisions) renumber(reports []report.ClientReport) {
	set := func(revision *int64) { *revision = own.inModel(*revision) }
	setAll := func(kvs []model.KeyValue) {
		for i := range kvs {
			set(&kvs[i].ModRevision)
		}
	}
	for _, r := range reports {
		for i := range r.KeyValue {
			op := &r.KeyValue[i]
			if request := op.Input.(model.EtcdRequest); request.Range != nil {
				set(&request.Range.Revision)
			}
			response := op.Output.(model.MaybeEtcdResponse)
			set(&response.Revision)
			if response.Range != nil {
				setAll(response.Range.KVs)
			}
			if response.Txn != nil {
				for _, result := range response.Txn.Results {
					setAll(result.KVs)
				}
			}
			op.Output, op.Metadata = response, response
		}
		for i := range r.Watch {
			watch := &r.Watch[i]
			// A watch begins with the first of the piece's writes at or after its revision.
			if from := watch.Request.Revision; from > 1 {
				watch.Request.Revision = own.inModel(from-1) + 1
			}
			for j := range watch.Responses {
				response := &watch.Responses[j]
				set(&response.Revision)
				for k := range response.Events {
					event := &response.Events[k]
					set(&event.Revision)
					if event.PrevValue != nil {
						set(&event.PrevValue.ModRevision)
					}
				}
			}
		}
	}
}

func (sum *totals) add(reports []report.ClientReport) {
	sum.Pieces++
	for _, r := range reports {
		sum.Events += r.WatchEventCount()
		for _, op := range r.KeyValue {
			request, failed := op.Input.(model.EtcdRequest), op.Output.(model.MaybeEtcdResponse).Error != ""
			if request.IsRead() && failed {
				continue
			}
			sum.Operations++
			if !request.IsRead() {
				sum.Writes++
			}
			if failed {
				sum.Unknown++
			}
		}
	}
}

// save writes the reports in the format of etcd's tests, Porcupine's picture, and the cluster's number for each revision.
func save(log *zap.Logger, folder string, reports []report.ClientReport, own revisions, result validate.LinearizationResult) error {
	saved, err := report.NewTestReport(log, folder, nil, nil)
	if err != nil {
		return err
	}
	saved.SetClientReports(reports)
	err = saved.SaveEtcdData()
	table := []byte("model cluster\n")
	for _, revision := range own {
		table = fmt.Appendln(table, own.inModel(revision), revision)
	}
	err = errors.Join(err, os.WriteFile(filepath.Join(folder, "revisions.txt"), table, 0o644))
	if result.Status == validate.Failure || result.Status == validate.Success {
		err = errors.Join(err, porcupine.VisualizePath(result.Model, result.Info, filepath.Join(folder, "history.html")))
	}
	return err
}
