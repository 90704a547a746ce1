terraform {
  backend "s3" {
    bucket                      = "work"
    key                         = "main.tfstate"
    use_lockfile                = true
    use_path_style              = true
    skip_credentials_validation = true
    skip_requesting_account_id  = true
  }
}

variable "applies" {
  type = number
}

# Each apply targets its own instance, and holds the lock until the file `release` exists.
resource "terraform_data" "apply" {
  count = var.applies
  input = count.index

  provisioner "local-exec" {
    command = "mkdir ../held && until test -e ../release; do sleep 0.1; done && rmdir ../held"
  }
}
