project: demo
