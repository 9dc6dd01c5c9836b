package main

import (
	"crypto/md5"
	"encoding/base64"
	"fmt"

	"github.com/nacos-group/nacos-sdk-go/v2/clients"
	"github.com/nacos-group/nacos-sdk-go/v2/clients/config_client"
	"github.com/nacos-group/nacos-sdk-go/v2/vo"
)

// digest is the MD5 of a config, or `-` if it is empty.
func digest(text string) string {
	if text == "" {
		return "-"
	}
	return fmt.Sprintf("%x", md5.Sum([]byte(text)))
}

func decode(word string) string {
	text, err := base64.StdEncoding.DecodeString(word)
	must(err)
	return string(text)
}

type editor struct {
	config config_client.IConfigClient
}

func (e editor) do(words []string) (bool, error) {
	param := vo.ConfigParam{DataId: words[1], Group: "DEFAULT_GROUP"}
	switch words[0] {
	case "write":
		param.Content = decode(words[2])
		return e.config.PublishConfig(param)
	case "swap":
		param.CasMd5, param.Content = words[2], decode(words[3])
		return e.config.PublishConfig(param)
	case "remove":
		return e.config.DeleteConfig(param)
	case "read":
		text, err := e.config.GetConfig(param)
		if err == nil {
			fmt.Println("TEXT", digest(text))
		}
		return err == nil, err
	case "listen":
		param.OnChange = func(_, _, id, text string) { fmt.Println("CHANGED", id, digest(text)) }
		err := e.config.ListenConfig(param)
		return err == nil, err
	}
	return false, fmt.Errorf("unknown command")
}

// configs runs the commands for configs.
func configs(server string) {
	config, err := clients.NewConfigClient(settings(server))
	must(err)
	fmt.Println("READY")
	obey(editor{config}.do)
	config.CloseClient()
}
