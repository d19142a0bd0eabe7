# A MySQL Service is not probed, whatever its target port.
services: {router: /a/}
steps:
- 5 expect east router west
