// A share consumer of franz-go that behaves as share_worker.py describes: worker SERVERS NAME
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ShareGroup(os.Args[2]),
		kgo.ConsumeTopics(os.Args[2]),
		kgo.ShareMaxRecords(50),
		kgo.ShareMaxRecordsStrict(),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			if !results.Ok() {
				fmt.Println("error", results.Error())
			}
		}),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	for stop := false; !stop; {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { fmt.Println("error", err) })
		for _, record := range fetches.Records() {
			value := string(record.Value)
			fmt.Println(value, record.DeliveryCount())
			stop = stop || value == "stop"
			if value == "renew" {
				record.Ack(kgo.AckRenew)
				flush(client)
			}
			switch {
			case value == "reject":
				record.Ack(kgo.AckReject)
			case value == "release" && record.DeliveryCount() == 1:
				record.Ack(kgo.AckRelease)
			default:
				record.Ack(kgo.AckAccept)
			}
		}
		flush(client)
	}
}

func flush(client *kgo.Client) {
	if err := client.FlushAcks(context.Background()); err != nil {
		fmt.Println("error", err)
	}
}
