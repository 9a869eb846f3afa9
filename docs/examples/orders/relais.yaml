project: orders
