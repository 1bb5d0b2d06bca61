apiVersion: v2
name: greeter
description: A web server that greets
version: 1.0.0
